//! ServiceCIDRs and IPAddresses: the CIDRs from which cluster IPs are allocated, and the allocated addresses.
//!
//! Source: `pkg/registry/networking/{servicecidr,ipaddress}`, `pkg/apis/networking/validation`.

use crate::json::{items, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, NameRule, Strategy, age_cell,
    keep_all_but_status, name_cell,
};
use orlop_apimachinery::field::{Path, invalid, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::net::IpAddr;

/// The strategy of servicecidrs.
#[derive(Debug)]
pub(crate) struct ServiceCidrs;

/// The strategy of ipaddresses.
#[derive(Debug)]
pub(crate) struct IpAddresses;

const IMMUTABLE: &str = "field is immutable";

impl Strategy for ServiceCidrs {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, range: &mut Value) {
        if let Value::Object(map) = range {
            map.remove("status");
        }
    }

    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        crate::copy_field(new, old, "status");
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, range: &Value) -> Vec<Cause> {
        range_errors(range)
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let path = Path::new("spec").child("cidrs");
        let (now, before) = (items(new, &["spec", "cidrs"]), items(old, &["spec", "cidrs"]));
        // A CIDR of the second IP family may be added.
        let grows = before.len() == 1 && now.len() == 2;
        if !grows && before.len() != now.len() {
            return vec![invalid(&path, now.to_vec(), IMMUTABLE)];
        }
        let pairs = now.iter().zip(before).enumerate().filter(|(_, (now, before))| now != before);
        let mut errors: Vec<Cause> =
            pairs.map(|(i, (now, _))| invalid(&path.index(i), now.clone(), IMMUTABLE)).collect();
        if grows {
            errors.extend(range_errors(new));
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new(
                    "CIDRs",
                    "CIDRs defines the IP blocks in CIDR notation (e.g. \"192.168.0.0/24\" or \"2001:db8::/64\") from which to assign service cluster IPs. Max of two CIDRs is allowed, one of each IP family. This field is immutable.",
                ),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, range: &Value) -> Vec<Value> {
        let ranges: Vec<&str> = items(range, &["spec", "cidrs"]).iter().filter_map(Value::as_str).collect();
        vec![name_cell(range), ranges.join(",").into(), age_cell(cx, range)]
    }
}

fn range_errors(range: &Value) -> Vec<Cause> {
    let path = Path::new("spec").child("cidrs");
    let ranges = items(range, &["spec", "cidrs"]);
    if ranges.is_empty() {
        return vec![required(&path, "at least one CIDR required")];
    }
    if ranges.len() > 2 {
        return vec![invalid(&path, ranges.to_vec(), "may only hold up to 2 values")];
    }
    let texts: Vec<&str> = ranges.iter().map(|range| range.as_str().unwrap_or_default()).collect();
    let mut errors = Vec::new();
    for (i, text) in texts.iter().enumerate() {
        errors.extend(names::cidr(text).iter().map(|reason| invalid(&path.index(i), *text, reason)));
    }
    if let ([one, other], true) = (texts.as_slice(), errors.is_empty())
        && one.contains(':') == other.contains(':')
    {
        let reason =
            "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        errors.push(invalid(&path, ranges.to_vec(), reason));
    }
    errors
}

impl Strategy for IpAddresses {
    fn name_rule(&self) -> NameRule {
        NameRule::PathSegment
    }

    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn validate(&self, _cx: &Context<'_>, address: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let name = text(address, &["metadata", "name"]);
        if name.parse::<IpAddr>().ok().is_none_or(|ip| ip.to_string() != name) {
            let path = Path::new("metadata").child("name");
            errors.push(invalid(&path, name, "must be an IP address in canonical form"));
        }
        let path = Path::new("spec").child("parentRef");
        let parent = address.pointer("/spec/parentRef").unwrap_or(&Value::Null);
        if !parent.is_object() {
            errors.push(required(&path, ""));
            return errors;
        }
        let group = text(parent, &["group"]);
        if !group.is_empty() {
            let found = names::dns1123_subdomain(group);
            errors.extend(found.iter().map(|reason| invalid(&path.child("group"), group, reason)));
        }
        for (key, is_required) in [("resource", true), ("name", true), ("namespace", false)] {
            let (value, path) = (text(parent, &[key]), path.child(key));
            if value.is_empty() && is_required {
                errors.push(required(&path, ""));
            }
            errors.extend(names::path_segment(value).iter().map(|reason| invalid(&path, value, reason)));
        }
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        let parent = |address: &Value| address.pointer("/spec/parentRef").cloned().unwrap_or_default();
        if parent(new) != parent(old) {
            errors.push(invalid(&Path::new("spec").child("parentRef"), parent(new), IMMUTABLE));
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new(
                    "ParentRef",
                    "ParentRef references the resource that an IPAddress is attached to. An IPAddress must reference a parent object.",
                ),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, address: &Value) -> Vec<Value> {
        let part = |key: &str| text(address, &["spec", "parentRef", key]);
        let group = part("group");
        let resource = part("resource").to_lowercase();
        let resource = if group.is_empty() { resource } else { format!("{resource}.{group}") };
        let parts = [resource.as_str(), part("namespace"), part("name")];
        let parent: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        vec![name_cell(address), parent.join("/").into(), age_cell(cx, address)]
    }
}
