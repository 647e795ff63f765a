//! Converts the compact JSON of another API server to canonical JSON without building a tree.
//!
//! The result equals what serde_json writes for the same value. Input that kube-apiserver does not send, such as
//! whitespace or duplicate keys, is left to serde_json.

use serde_json::Value;
use std::borrow::Cow;
use std::ops::Range;

/// Below serde_json's limit, so that this accepts nothing that it rejects.
const MAX_DEPTH: usize = 100;

/// Returns `None` if the text is not compact JSON.
pub(super) fn rewrite(text: &[u8]) -> Option<Vec<u8>> {
    let mut rewriter = Rewriter {
        rest: str::from_utf8(text).ok()?.trim_end_matches('\n'),
        output: Vec::with_capacity(text.len()),
        members: Vec::with_capacity(64),
        scratch: Vec::with_capacity(text.len()),
    };

    rewriter.value(0)?;
    rewriter.rest.is_empty().then_some(rewriter.output)
}

struct Rewriter<'t> {
    rest: &'t str,
    output: Vec<u8>,
    /// The members of all open objects: each one's key, and its position in `output`.
    members: Vec<(Cow<'t, str>, Range<usize>)>,
    scratch: Vec<u8>,
}

impl<'t> Rewriter<'t> {
    fn value(&mut self, depth: usize) -> Option<()> {
        match self.rest.as_bytes().first().filter(|_| depth < MAX_DEPTH)? {
            b'{' => self.object(depth),
            b'[' => self.sequence(b'[', b']', |this| this.value(depth + 1)),
            b'"' => self.string().map(drop),
            _ => self.literal(),
        }
    }

    fn object(&mut self, depth: usize) -> Option<()> {
        let start = self.output.len();
        let first = self.members.len();

        self.sequence(b'{', b'}', |this| {
            let from = this.output.len() - start;
            let key = this.string()?;
            this.copy(b':')?;
            this.value(depth + 1)?;
            this.members.push((key, from..this.output.len() - start));
            Some(())
        })?;

        self.sort(start, first)?;
        self.members.truncate(first);
        Some(())
    }

    /// Sorts the object at the end of the output. Its members' positions are relative to `start`.
    fn sort(&mut self, start: usize, first: usize) -> Option<()> {
        let members = &mut self.members[first..];
        if members.is_sorted_by(|a, b| a.0 < b.0) {
            return Some(());
        }

        members.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        if members.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return None;
        }

        self.scratch.clear();
        self.scratch.extend_from_slice(&self.output[start..]);
        self.output.truncate(start);
        for (index, (_, position)) in members.iter().enumerate() {
            self.output.push(if index == 0 { b'{' } else { b',' });
            self.output.extend_from_slice(&self.scratch[position.clone()]);
        }
        self.output.push(b'}');
        Some(())
    }

    fn sequence(&mut self, open: u8, close: u8, item: impl Fn(&mut Self) -> Option<()>) -> Option<()> {
        self.copy(open)?;
        if self.copy(close).is_some() {
            return Some(());
        }

        loop {
            item(self)?;
            if self.copy(b',').is_none() {
                return self.copy(close);
            }
        }
    }

    fn string(&mut self) -> Option<Cow<'t, str>> {
        let content = self.rest.strip_prefix('"')?;
        let end = content.bytes().position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))?;
        if let Some(rest) = content[end..].strip_prefix('"') {
            self.output.extend_from_slice(&self.rest.as_bytes()[..end + 2]);
            self.rest = rest;
            return Some(Cow::Borrowed(&content[..end]));
        }

        // Go escapes more characters than serde_json does.
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let decoded = strings.next()?.ok()?;
        self.rest = self.rest.get(strings.byte_offset()..)?;
        serde_json::to_writer(&mut self.output, &decoded).ok()?;
        Some(Cow::Owned(decoded))
    }

    fn literal(&mut self) -> Option<()> {
        let end = self.rest.bytes().position(|byte| matches!(byte, b',' | b']' | b'}'))?;
        let value: Value = serde_json::from_str(&self.rest[..end]).ok()?;

        self.rest = &self.rest[end..];
        serde_json::to_writer(&mut self.output, &value).ok()
    }

    /// Copies the next byte if it is this ASCII character.
    fn copy(&mut self, expected: u8) -> Option<()> {
        if *self.rest.as_bytes().first()? != expected {
            return None;
        }
        self.rest = &self.rest[1..];
        self.output.push(expected);
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const GO: &str = r#"{"kind":"é","b":[1,-0,1e3,{"z":null,"k:{\"n\"}":{},"k:{#":[]}],"a":"\u003c\n\ud83d\ude00","c":true}"#;

    fn reference(text: &[u8]) -> Option<Vec<u8>> {
        Some(serde_json::from_slice::<Value>(text).ok()?.to_string().into_bytes())
    }

    #[test]
    fn sorts_members_and_normalizes_escapes() {
        assert_eq!(rewrite(GO.as_bytes()).unwrap(), reference(GO.as_bytes()).unwrap());
        assert_eq!(rewrite(br#"{"a":1,"a":2}"#), None);
        assert_eq!(rewrite(&[b'['; 100_000]), None);
    }

    proptest! {
        #[test]
        fn never_differs_from_serde_json(
            at in 0..GO.len(),
            byte in prop_oneof![any::<u8>(), prop::sample::select(GO.as_bytes())],
        ) {
            let mut text = GO.as_bytes().to_vec();
            text[at] = byte;
            if let Some(rewritten) = rewrite(&text) {
                prop_assert_eq!(Some(rewritten), reference(&text));
            }
        }
    }
}
