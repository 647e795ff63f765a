//! Lets score plugins and the planner rank the devices that a pod could get.

use super::{Record, ask, with_hook};
use crate::framework::{Hooks, Placement, PluginError, SchedulerPlugin};
use crate::placement::Placer;
use orlop_apimachinery::protocol::devices::{MAX_OFFERED, OfferedDevice};
use orlop_devices::Selector;
use orlop_devices::api::{Device, DeviceCapacity};
use serde::Deserialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Instant;

/// The largest offer, in bytes. A device has at most 32 attributes.
const MAX_OFFER_BYTES: usize = MAX_OFFERED << 14;
/// What a planner's selector may cost for all devices of an offer.
const SELECTOR_BUDGET: u64 = 100_000;

/// Tells each allocating plugin in which order to try its devices. A plugin that fails is left out.
pub(super) fn rank(placer: &mut Placer, record: &Record, selector: Option<&Selector>, now: Instant) {
    let uid = &record.base.uid;
    let Some(profile) = placer.profiles.get(record.profile).filter(|_| placer.devices.has_claims(uid)) else {
        return;
    };

    let scorers: Vec<_> = profile
        .plugins
        .with_hook(Hooks::SCORE_DEVICES)
        .map(|at| (at, profile.plugins.loaded[at].enabled.weight))
        .collect();
    if scorers.is_empty() && selector.is_none() {
        return;
    }

    for allocator in with_hook(placer, record, Hooks::OFFER_DEVICES) {
        let offered = ask(placer, record, allocator, now, offer).ok();
        let Some((text, devices)) = offered.filter(|(_, devices)| devices.len() > 1) else { continue };
        let mut budget = SELECTOR_BUDGET;
        let mut is_preferred = |device| selector.is_some_and(|it| matches(it, device, &mut budget));
        let mut ranked: Vec<_> = devices.iter().map(|device| (is_preferred(device), 0, device)).collect();
        for (scorer, weight) in &scorers {
            let scores =
                ask(placer, record, *scorer, now, |plugin, at| score(plugin, at, &text, devices.len()));
            for ((_, total, _), score) in ranked.iter_mut().zip(scores.unwrap_or_default()) {
                *total += weight * i64::from(score);
            }
        }

        ranked.sort_by_key(|(is_preferred, total, _)| Reverse((*is_preferred, *total)));
        let order: Vec<String> = ranked.iter().map(|(.., device)| device.id()).collect();
        _ = ask(placer, record, allocator, now, |plugin, at| plugin.prefer_devices(&at.fields, &order));
    }
}

fn offer(
    plugin: &mut dyn SchedulerPlugin,
    at: &Placement,
) -> Result<(Vec<u8>, Vec<OfferedDevice>), PluginError> {
    let text = plugin.offer_devices(&at.fields, at.slot)?;
    match (text.len() <= MAX_OFFER_BYTES).then(|| serde_json::from_slice::<Vec<_>>(&text)) {
        Some(Ok(devices)) if devices.len() <= MAX_OFFERED => Ok((text, devices)),
        Some(Err(error)) => Err(plugin.reject_output(format!("the offered devices are invalid: {error}"))),
        _ => Err(plugin
            .reject_output(format!("an offer can have {MAX_OFFERED} devices and {MAX_OFFER_BYTES} bytes"))),
    }
}

fn score(
    plugin: &mut dyn SchedulerPlugin,
    at: &Placement,
    offer: &[u8],
    count: usize,
) -> Result<Vec<u8>, PluginError> {
    let scores = plugin.score_devices(&at.fields, at.slot, offer)?;
    if scores.len() != count || scores.iter().any(|score| *score > 100) {
        return Err(plugin.reject_output(format!("each of the {count} devices needs a score from 0 to 100")));
    }
    Ok(scores)
}

/// A device for which the selector fails does not match.
fn matches(selector: &Selector, offered: &OfferedDevice, budget: &mut u64) -> bool {
    let capacity = offered
        .capacity
        .iter()
        .map(|(name, it)| (name.clone(), DeviceCapacity { value: *it, request_policy: None }));
    let Ok(attributes) = Option::<BTreeMap<_, _>>::deserialize(&offered.attributes) else { return false };

    let mut device = Device::default();
    device.attributes = attributes.unwrap_or_default();
    device.capacity = capacity.collect();
    device.allow_multiple_allocations = offered.allow_multiple_allocations;
    selector.matches(&offered.driver, &device, budget) == Ok(true)
}
