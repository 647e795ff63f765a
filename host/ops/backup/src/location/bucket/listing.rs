//! Parses a `ListBucketResult`. Servers differ in XML namespace and in optional elements, so only local names matter.

use percent_encoding::percent_decode_str;
use xmlparser::{ElementEnd, Token, Tokenizer};

#[derive(Default)]
pub(super) struct Page {
    /// Keys and sizes.
    pub(super) objects: Vec<(String, u64)>,
    pub(super) is_truncated: bool,
    /// Empty if the server only implements the first version of `ListObjects`.
    pub(super) continuation_token: String,
}

/// `None` unless `xml` is a complete listing.
pub(super) fn parse(xml: &str) -> Option<Page> {
    let (mut page, mut is_truncated, mut is_url_encoded) = (Page::default(), None, false);
    let (mut path, mut text, mut object) = (Vec::new(), String::new(), (String::new(), 0));
    for token in Tokenizer::from(xml.trim_start()) {
        match token.ok()? {
            Token::ElementStart { local, .. } => {
                path.push(local.as_str());
                text.clear();
            }
            Token::Text { text: escaped } => text.push_str(&unescape(&escaped)?),
            Token::Cdata { text: literal, .. } => text.push_str(&literal),
            Token::ElementEnd { end: ElementEnd::Close(..) | ElementEnd::Empty, .. } => {
                let value = std::mem::take(&mut text);
                match path[..] {
                    [_, "Contents", "Key"] => object.0 = value,
                    [_, "Contents", "Size"] => object.1 = value.trim().parse().unwrap_or(0),
                    [_, "Contents"] => page.objects.push(std::mem::take(&mut object)),
                    [_, "IsTruncated"] => is_truncated = Some(value.trim().eq_ignore_ascii_case("true")),
                    [_, "NextContinuationToken"] => page.continuation_token = value,
                    [_, "EncodingType"] => is_url_encoded = value.trim() == "url",
                    ["ListBucketResult"] => {
                        for (key, _) in page.objects.iter_mut().filter(|_| is_url_encoded) {
                            *key =
                                percent_decode_str(&key.replace('+', " ")).decode_utf8_lossy().into_owned();
                        }
                        page.is_truncated = is_truncated.unwrap_or(!page.continuation_token.is_empty());
                        return Some(page);
                    }
                    _ => {}
                }
                path.pop();
            }
            _ => {}
        }
    }
    None
}

fn unescape(escaped: &str) -> Option<String> {
    let mut parts = escaped.split('&');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (entity, rest) = part.split_once(';')?;
        text.push(match entity {
            "amp" => '&',
            "lt" => '<',
            "gt" => '>',
            "quot" => '"',
            "apos" => '\'',
            _ => char::from_u32(match entity.strip_prefix("#x") {
                Some(hexadecimal) => u32::from_str_radix(hexadecimal, 16).ok()?,
                None => entity.strip_prefix('#')?.parse().ok()?,
            })?,
        });
        text.push_str(rest);
    }
    Some(text)
}
