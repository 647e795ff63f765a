//! Builds domain names from the bytes of their labels. hickory's own parsers of text apply IDNA, change the letter
//! case or reject unusual characters.

use hickory_proto::rr::Name;

/// Parses `www.example.org`, with or without a trailing dot. Returns `None` for an invalid name or the root.
pub(crate) fn parse(text: &str) -> Option<Name> {
    child(&Name::root(), text.strip_suffix('.').unwrap_or(text).split('.'))
}

/// Prepends `labels` to a name. Returns `None` if a label is empty, or a label or the name is too long.
pub(crate) fn child<'a>(parent: &Name, labels: impl IntoIterator<Item = &'a str>) -> Option<Name> {
    let front =
        labels.into_iter().try_fold(Name::new(), |name, label| name.append_label(label.as_bytes()).ok())?;
    front.append_domain(parent).ok()
}

/// Returns the labels before those of `zone`, leftmost first, or `None` if the name is not in the zone. A label that is
/// not UTF-8 is replaced with one that matches no object.
pub(crate) fn labels_below<'a>(name: &'a Name, zone: &Name) -> Option<Vec<&'a str>> {
    let count = name.iter().len().checked_sub(zone.iter().len()).filter(|_| zone.zone_of(name))?;
    Some(name.iter().take(count).map(|label| str::from_utf8(label).unwrap_or("?")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        parse(text).unwrap()
    }

    #[test]
    fn labels_keep_their_bytes() {
        assert_eq!(name("WWW.Example.org.").to_ascii(), "WWW.Example.org.");
        assert_eq!(Vec::from_iter(&name("_a.-b c.\u{e4}")), [&b"_a"[..], b"-b c", b"\xc3\xa4"]);

        for wrong in ["", ".", "a..b", &"a".repeat(64), &["a"; 128].join(".")] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
        assert_eq!(name(&["a"; 127].join(".")).iter().len(), 127);
    }

    #[test]
    fn only_whole_labels_match_a_zone() {
        let zone = name("cluster.local");
        assert_eq!(labels_below(&name("web.svc.cluster.local"), &zone), Some(vec!["web", "svc"]));
        assert_eq!(labels_below(&name("*.svc.cluster.local"), &zone), Some(vec!["*", "svc"]));
        assert_eq!(labels_below(&zone, &zone), Some(vec![]));
        for outside in ["mycluster.local", "local", "x\u{7}cluster\u{5}local"] {
            assert_eq!(labels_below(&name(outside), &zone), None, "{outside}");
        }

        assert_eq!(child(&zone, ["web", "svc"]), Some(name("web.svc.cluster.local")));
    }
}
