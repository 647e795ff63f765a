//! Compile-time handling of literals: validates durations, timestamps and regular expressions, and precomputes constant
//! lists.

use super::Checker;
use crate::ast::{Expr, NodeId, children};
use crate::functions::template;
use crate::functions::time::{parse_duration, parse_timestamp};
use crate::pattern::{MATCHERS, Pattern};
use crate::pattern_size::estimate;
use crate::types::Type;
use crate::value::Value;

/// The memory for the literal patterns of one expression. Further ones are compiled, and charged, at each evaluation.
const MAX_PATTERN_BYTES: usize = 4 << 20;

impl Checker<'_> {
    fn literal_text(&self, id: Option<&NodeId>) -> Option<(NodeId, String)> {
        match self.ast.expr(*id?) {
            Expr::Literal(Value::String(text)) => Some((*id?, text.to_string())),
            _ => None,
        }
    }

    pub(super) fn check_literals(&mut self) {
        let mut budget = Some(MAX_PATTERN_BYTES);
        for id in 0..self.ast.len() {
            let Expr::Call(call) = self.ast.expr(id) else { continue };
            let first = self.literal_text(call.args.first());
            let invalid = match &*call.name {
                "duration" => first.filter(|(_, text)| parse_duration(text).is_none()),
                "timestamp" => first.filter(|(_, text)| parse_timestamp(text).is_none()),
                "format" => {
                    self.check_template(id, first, call.args.get(1).copied());
                    continue;
                }
                name if MATCHERS.contains(&name) => {
                    let Some((place, text)) = self.literal_text(call.args.get(1)) else { continue };
                    budget = budget.and_then(|budget| budget.checked_sub(estimate(&text)));
                    let Some(left) = budget else { continue };

                    let (pattern, is_reported) = (Pattern::new(&text), name == "matches");
                    self.ast.pattern_bytes = MAX_PATTERN_BYTES - left;
                    let Expr::Call(mut call) = self.ast.take(id) else { continue };
                    let is_broken = pattern.is_err();
                    call.pattern = pattern.ok();
                    self.ast.put(id, Expr::Call(call));
                    (is_broken && is_reported).then_some((place, text))
                }
                _ => continue,
            };
            if let Some((place, _)) = invalid {
                let Expr::Call(call) = self.ast.expr(id) else { continue };
                let message = format!("invalid {} argument", call.name);
                self.report(self.ast.at(place), message);
            }
        }
    }

    /// Checks that list items, map keys and map values are each homogeneous. The arguments of `format` are exempt.
    pub(super) fn check_uniform(&mut self, root: NodeId) {
        let mut open = vec![root];
        while let Some(id) = open.pop() {
            let expr = self.ast.expr(id);
            if matches!(expr, Expr::Call(call) if &*call.name == "format") {
                continue;
            }
            children(expr, |child| open.push(child));
            match expr {
                Expr::List(items) => self.uniform(items.clone()),
                Expr::Map(pairs) => {
                    let keys = pairs.iter().map(|pair| (pair.key, false)).collect();
                    let values = pairs.iter().map(|pair| (pair.value, pair.is_optional)).collect();
                    self.uniform(keys);
                    self.uniform(values);
                }
                _ => {}
            }
        }
    }

    fn uniform(&mut self, items: Vec<(NodeId, bool)>) {
        let of = |(id, is_optional): &(NodeId, bool)| match self.type_of(*id) {
            Type::Optional(inner) if *is_optional => (**inner).clone(),
            other => other.clone(),
        };
        let Some(first) = items.first().map(of) else { return };
        if let Some((other, found)) = items.iter().map(|item| (item.0, of(item))).find(|(_, of)| *of != first)
        {
            self.report(self.ast.at(other), format!("expected type '{first}' but found '{found}'"));
        }
    }

    /// Checks `"%d of %s".format([1, x])` if the argument list is a literal.
    fn check_template(&mut self, id: NodeId, text: Option<(NodeId, String)>, args: Option<NodeId>) {
        let (Some((_, text)), Some(args)) = (text, args) else { return };
        let Expr::List(items) = self.ast.expr(args) else { return };
        let types: Vec<Type> = items.iter().map(|(item, _)| self.type_of(*item).clone()).collect();
        if let Err(reason) = template::check(&text, &types) {
            self.report(self.ast.at(id), reason.to_string());
        }
    }

    /// Precomputes the lists that contain only literals, indexed by node, so that each is built once.
    pub(super) fn fold_constants(&self) -> Vec<Option<Value<'static>>> {
        let mut constants: Vec<Option<Value<'static>>> = vec![None; self.ast.len()];
        // Children precede their parents in the table.
        for id in 0..self.ast.len() {
            let Expr::List(items) = self.ast.expr(id) else { continue };
            let value = |(item, is_optional): &(NodeId, bool)| match self.ast.expr(*item) {
                _ if *is_optional => None,
                Expr::Literal(value) => Some(value.clone()),
                _ => constants.get(*item).cloned().flatten(),
            };
            let values: Option<Vec<_>> = items.iter().map(value).collect();
            if let (Some(values), Some(place)) = (values, constants.get_mut(id)) {
                *place = Some(Value::list(values));
            }
        }
        constants
    }
}
