//! Parses primary expressions: literals, names, calls, lists, maps and objects.

use super::{Parsed, Parser};
use crate::ast::{Assignment, Expr, NodeId, Pair};
use crate::lexer::{Kind, Token};
use crate::literal::{EscapeError, unquote};
use crate::macros;
use crate::names::is_reserved;
use crate::value::{Text, Value};

/// The tokens that can start an expression, as error messages list them.
const FIRST_TOKENS: &str = "'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER";

impl<'s> Parser<'s> {
    pub(super) fn primary(&mut self) -> Parsed<NodeId> {
        let token = self.peek();
        match token.kind {
            Kind::Identifier => self.name(),
            Kind::Int | Kind::Uint | Kind::Float => {
                self.next += 1;
                Ok(self.number(token, ""))
            }
            Kind::String | Kind::Bytes => {
                self.next += 1;
                Ok(self.text(token))
            }
            Kind::Symbol => self.symbol(token),
            Kind::Escaped | Kind::End => self.unexpected(&format!("{{{FIRST_TOKENS}}}")),
        }
    }

    fn symbol(&mut self, token: Token<'s>) -> Parsed<NodeId> {
        let literal = match token.text {
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            "null" => Value::Null,
            "(" => {
                self.next += 1;
                let inner = self.expression()?;
                self.close(")")?;
                return Ok(inner);
            }
            "[" => return self.list(),
            "{" => return self.map(),
            // A leading dot selects the root scope, which holds all names anyway.
            "." if self.tokens.get(self.next + 1).is_some_and(|next| next.kind == Kind::Identifier) => {
                self.next += 1;
                return self.name();
            }
            _ => return self.unexpected(&format!("{{{FIRST_TOKENS}}}")),
        };
        self.next += 1;
        Ok(self.ast.add(token.at, Expr::Literal(literal)))
    }

    /// A variable, a call or an object.
    fn name(&mut self) -> Parsed<NodeId> {
        let token = self.take();
        let name = token.text;
        if self.begins_object() {
            return self.object(token);
        }
        if is_reserved(name) {
            self.report(token.at, format!("reserved identifier: {name}"));
            return Ok(self.ast.add(token.at, Expr::Broken));
        }
        let open = self.peek();
        if !open.is("(") {
            return Ok(self.ast.add(token.at, Expr::Ident(name.into())));
        }
        self.next += 1;
        let args = self.items(")")?;
        Ok(match macros::global(self, open.at, name, &args) {
            Some(expanded) => expanded,
            None => self.call(open.at, name, false, args),
        })
    }

    /// Whether `.b.c{` follows the first part of a name.
    fn begins_object(&self) -> bool {
        let mut at = self.next;
        while self.tokens.get(at).is_some_and(|t| t.is("."))
            && self.tokens.get(at + 1).is_some_and(|t| t.kind == Kind::Identifier)
        {
            at += 2;
        }
        self.tokens.get(at).is_some_and(|t| t.is("{"))
    }

    fn object(&mut self, first: Token<'s>) -> Parsed<NodeId> {
        let mut name = first.text.to_owned();
        while self.eat(".").is_some() {
            name.push('.');
            name.push_str(self.take().text);
        }
        let at = self.expect("{")?;
        let mut fields = Vec::new();
        while self.eat("}").is_none() {
            let is_optional = self.eat("?").is_some();
            if self.peek().kind != Kind::Identifier {
                return self.unexpected("{'}', ',', '?', IDENTIFIER, ESC_IDENTIFIER}");
            }
            let field = self.take().text.into();
            self.expect(":")?;
            fields.push(Assignment { field, value: self.expression()?, is_optional });
            if self.eat(",").is_none() {
                self.close("}")?;
                break;
            }
        }
        Ok(self.ast.add(at, Expr::Object { name: name.into(), fields }))
    }

    fn list(&mut self) -> Parsed<NodeId> {
        let at = self.expect("[")?;
        let mut items = Vec::new();
        while self.eat("]").is_none() {
            let is_optional = self.eat("?").is_some();
            items.push((self.expression()?, is_optional));
            if self.eat(",").is_none() {
                self.close("]")?;
                break;
            }
        }
        Ok(self.ast.add(at, Expr::List(items)))
    }

    fn map(&mut self) -> Parsed<NodeId> {
        let at = self.expect("{")?;
        let mut pairs = Vec::new();
        while self.eat("}").is_none() {
            let is_optional = self.eat("?").is_some();
            let key = self.expression()?;
            self.expect(":")?;
            pairs.push(Pair { key, value: self.expression()?, is_optional });
            if self.eat(",").is_none() {
                self.close("}")?;
                break;
            }
        }
        Ok(self.ast.add(at, Expr::Map(pairs)))
    }

    pub(super) fn number(&mut self, token: Token<'s>, sign: &str) -> NodeId {
        let text = token.text.trim_end_matches(['u', 'U']);
        let (digits, radix) = text.strip_prefix("0x").map_or((text, 10), |digits| (digits, 16));
        let signed = format!("{sign}{digits}");
        let (value, kind) = match token.kind {
            Kind::Float => (signed.parse().ok().filter(|f: &f64| f.is_finite()).map(Value::Double), "double"),
            Kind::Uint => (u64::from_str_radix(digits, radix).ok().map(Value::Uint), "uint"),
            _ => (i64::from_str_radix(&signed, radix).ok().map(Value::Int), "int"),
        };
        match value {
            Some(value) => self.ast.add(token.at, Expr::Literal(value)),
            None => {
                self.report(token.at, format!("invalid {kind} literal"));
                self.ast.add(token.at, Expr::Broken)
            }
        }
    }

    fn text(&mut self, token: Token<'s>) -> NodeId {
        let is_bytes = token.kind == Kind::Bytes;
        let read = unquote(token.text, is_bytes).and_then(|bytes| {
            if is_bytes {
                return Ok(Value::Bytes(bytes.into()));
            }
            let text = String::from_utf8(bytes).map_err(|_| EscapeError::Invalid)?;
            Ok(Value::String(Text::from(text)))
        });
        match read {
            Ok(value) => self.ast.add(token.at, Expr::Literal(value)),
            Err(reason) => {
                self.report(token.at, reason.to_string());
                self.ast.add(token.at, Expr::Broken)
            }
        }
    }
}
