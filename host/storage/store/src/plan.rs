//! Plans a transaction before it changes anything: which branches it takes, and whether any operation must be rejected.

use crate::api::{Compare, Op, Operand, RangeResult, Relation, StoreError, Txn};
use crate::lease::Lease;
use crate::read::{ReadError, Span, range, states};
use crate::tables::{Counters, State, Table, TableError, Tables, current};

/// The branch that a transaction takes.
pub(crate) struct Plan {
    pub(crate) succeeded: bool,
    pub(crate) steps: Vec<Step>,
}

/// An operation that has been checked and can no longer be rejected.
pub(crate) enum Step {
    Do(Op),
    /// A read at an earlier revision, which no operation can affect.
    Read(RangeResult),
    Within(Plan),
}

pub(crate) fn plan(tables: &dyn Tables, counters: Counters, txn: Txn) -> Result<Plan, ReadError> {
    let mut succeeded = true;
    for compare in &txn.compares {
        succeeded = succeeded && holds(tables, counters, compare)?;
    }
    let ops = if succeeded { txn.success } else { txn.failure };
    let steps = ops.into_iter().map(|op| step(tables, counters, op)).collect::<Result<_, _>>()?;
    Ok(Plan { succeeded, steps })
}

fn step(tables: &dyn Tables, counters: Counters, op: Op) -> Result<Step, ReadError> {
    if let Op::Amend { key, value, lease } = &op {
        if (value.is_none() || lease.is_none()) && tables.get(Table::Current, key)?.is_none() {
            return Err(ReadError::Refused(StoreError::KeyNotFound));
        }
        if let Some(id) = lease.filter(|id| *id != 0)
            && Lease::load(tables, id)?.is_none()
        {
            return Err(ReadError::Refused(StoreError::LeaseNotFound));
        }
    }
    Ok(match op {
        Op::Range(read) if read.revision != 0 => Step::Read(range(tables, counters, &read)?),
        Op::Txn(txn) => Step::Within(plan(tables, counters, txn)?),
        op => Step::Do(op),
    })
}

fn holds(tables: &dyn Tables, counters: Counters, compare: &Compare) -> Result<bool, TableError> {
    match compare {
        Compare::ModRevision { key, revision } => {
            let record = tables.get(Table::Current, key)?;
            Ok(record.as_deref().map(current).transpose()?.map_or(0, |state| state.mod_revision) == *revision)
        }
        Compare::Field { span, relation, operand } => each(tables, counters, span, *relation, operand),
    }
}

fn each(
    tables: &dyn Tables,
    counters: Counters,
    span: &Span,
    relation: Relation,
    operand: &Operand,
) -> Result<bool, TableError> {
    let fits = |state: State<'_>| {
        relation.holds(match operand {
            Operand::Version(number) => state.version.cast_signed().cmp(number),
            Operand::CreateRevision(number) => state.create_revision.cast_signed().cmp(number),
            Operand::ModRevision(number) => state.mod_revision.cast_signed().cmp(number),
            Operand::Value(value) => state.value.cmp(value),
            Operand::Lease(id) => state.lease.cmp(id),
        })
    };
    let mut all = None;
    states(tables, Table::Current, counters, span, counters.revision, &mut |_, state| {
        all = Some(all.unwrap_or(true) && fits(state));
    })?;
    Ok(all.unwrap_or_else(|| !matches!(operand, Operand::Value(_)) && fits(State::default())))
}
