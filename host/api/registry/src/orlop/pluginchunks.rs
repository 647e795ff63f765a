//! `orlop.dev/v1` PluginChunks: the parts of modules that are too large for one object.
//!
//! A chunk is named after its content, so nobody can replace a part of another user's module.

use crate::json::text;
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, Strategy, age_cell, name_cell};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::field::{Path, invalid};
use orlop_apimachinery::status::Cause;
use serde_json::Value;

#[derive(Debug)]
pub(crate) struct PluginChunks;

impl Strategy for PluginChunks {
    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let Ok(data) = STANDARD.decode(text(object, &["data"])) else {
            return vec![invalid(&Path::new("data"), "<bytes>", "must be base64-encoded")];
        };

        let name = text(object, &["metadata", "name"]);
        let digest = hex::encode(ring::digest::digest(&ring::digest::SHA256, &data));
        if name == digest {
            return Vec::new();
        }
        let detail = format!("must be the SHA-256 of data, {digest}");
        vec![invalid(&Path::new("metadata").child("name"), name, &detail)]
    }

    fn columns(&self) -> &'static [Column] {
        const { &[NAME_COLUMN, AGE_COLUMN] }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        vec![name_cell(object), age_cell(cx, object)]
    }
}
