//! ServiceAccounts.

use crate::json::items;
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, Strategy, age_cell, name_cell};
use serde_json::Value;

/// The strategy of serviceaccounts.
#[derive(Debug)]
pub(crate) struct ServiceAccounts;

const ACCOUNT_COLUMNS: &[Column] = &[
    NAME_COLUMN,
    Column::new("Secrets", "Secrets that the pods of this account may use").typed("string"),
    AGE_COLUMN,
];

impl Strategy for ServiceAccounts {
    fn return_deleted_object(&self) -> bool {
        true
    }

    fn columns(&self) -> &'static [Column] {
        ACCOUNT_COLUMNS
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        vec![name_cell(object), items(object, &["secrets"]).len().into(), age_cell(cx, object)]
    }
}
