//! Type unification: decides whether types are compatible, and infers type parameters.

use crate::types::Type;
use std::sync::Arc;

/// The bindings of the type parameters of one expression.
#[derive(Debug, Default)]
pub(crate) struct Solver {
    /// Indexed by parameter.
    known: Vec<Option<Type>>,
    /// Previous bindings, so that a failed overload match can be undone.
    trail: Vec<(usize, Option<Type>)>,
}

impl Solver {
    /// Returns a new, unbound parameter.
    pub(crate) fn fresh(&mut self) -> Type {
        self.known.push(None);
        Type::Param(self.known.len() - 1)
    }

    /// Creates `count` parameters and returns the index of the first.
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

    /// Substitutes the bound parameters. If `is_final` is set, unbound ones become `Dyn`.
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

    /// Returns whether all pairs unify. If not, no binding is changed.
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

    /// Returns whether `given` is assignable to `wanted`.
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

    /// Binds a parameter to a type. If it is already bound, it keeps the more general type.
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
