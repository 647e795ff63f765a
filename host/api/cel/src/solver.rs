//! Which types fit each other, and what parameters stand for.

use crate::types::Type;
use std::sync::Arc;

/// What is known of the parameters of one expression's types.
#[derive(Debug, Default)]
pub(crate) struct Solver {
    /// By parameter.
    known: Vec<Option<Type>>,
    /// What was known before, so that a signature that does not fit leaves nothing behind.
    trail: Vec<(usize, Option<Type>)>,
}

impl Solver {
    /// A parameter of which nothing is known.
    pub(crate) fn fresh(&mut self) -> Type {
        self.known.push(None);
        Type::Param(self.known.len() - 1)
    }

    /// So many of them; returns the first.
    pub(crate) fn fresh_many(&mut self, count: usize) -> usize {
        let first = self.known.len();
        self.known.resize(first + count, None);
        first
    }

    fn get(&self, param: usize) -> Option<&Type> {
        self.known.get(param).and_then(Option::as_ref)
    }

    fn set(&mut self, param: usize, to: Type) {
        if let Some(known) = self.known.get_mut(param) {
            self.trail.push((param, known.replace(to)));
        }
    }

    /// The type with all that is known put in; `Dyn` for the rest where `is_final`.
    pub(crate) fn resolve(&self, of: &Type, is_final: bool) -> Type {
        let inner = |inner: &Type| self.resolve(inner, is_final);
        match of {
            Type::Param(param) => match self.get(*param) {
                Some(known) => inner(known),
                None if is_final => Type::Dyn,
                None => of.clone(),
            },
            Type::List(item) => Type::list(inner(item)),
            Type::Map(of) => Type::map(inner(&of.0), inner(&of.1)),
            Type::Optional(of) => Type::optional(inner(of)),
            Type::Type(of) => Type::Type(Arc::new(inner(of))),
            other => other.clone(),
        }
    }

    /// Whether all fit together. Where not, nothing was learned.
    pub(crate) fn all_fit(&mut self, given: &[Type], wanted: &[Type]) -> bool {
        let mark = self.trail.len();
        let fit = given.len() == wanted.len() && given.iter().zip(wanted).all(|(a, b)| self.unify(a, b));
        if !fit {
            for (param, before) in self.trail.drain(mark..).rev() {
                if let Some(known) = self.known.get_mut(param) {
                    *known = before;
                }
            }
        }
        fit
    }

    /// Whether a value of one type can stand where one of the other should.
    pub(crate) fn fits(&mut self, given: &Type, wanted: &Type) -> bool {
        self.all_fit(std::slice::from_ref(given), std::slice::from_ref(wanted))
    }

    fn unify(&mut self, a: &Type, b: &Type) -> bool {
        match (a, b) {
            (Type::Param(x), Type::Param(y)) if x == y => true,
            (_, Type::Param(param)) => self.learn(*param, a),
            (Type::Param(param), _) => self.learn(*param, b),
            (Type::Dyn | Type::Error, _) | (_, Type::Dyn | Type::Error) => true,
            (Type::List(a), Type::List(b)) | (Type::Optional(a), Type::Optional(b)) => self.unify(a, b),
            (Type::Map(a), Type::Map(b)) => self.unify(&a.0, &b.0) && self.unify(&a.1, &b.1),
            (Type::Type(_), Type::Type(_)) => true,
            (Type::Null, other) | (other, Type::Null) => matches!(
                other,
                Type::Null
                    | Type::Object(_)
                    | Type::Opaque(_)
                    | Type::Optional(_)
                    | Type::Timestamp
                    | Type::Duration
            ),
            (a, b) => a == b,
        }
    }

    /// A parameter stands for a type. One that does already keeps the more general.
    fn learn(&mut self, param: usize, of: &Type) -> bool {
        let of = self.resolve(of, false);
        if of == Type::Param(param) {
            return true;
        }
        let Some(known) = self.get(param).cloned() else {
            if self.mentions(&of, param) {
                return false;
            }
            self.set(param, of);
            return true;
        };
        if !self.unify(&known, &of) {
            return false;
        }
        if of == Type::Dyn && known != Type::Dyn {
            self.set(param, Type::Dyn);
        }
        true
    }

    fn mentions(&self, of: &Type, param: usize) -> bool {
        match of {
            Type::Param(other) => {
                *other == param || self.get(*other).is_some_and(|known| self.mentions(known, param))
            }
            Type::List(inner) | Type::Optional(inner) | Type::Type(inner) => self.mentions(inner, param),
            Type::Map(of) => self.mentions(&of.0, param) || self.mentions(&of.1, param),
            _ => false,
        }
    }
}
