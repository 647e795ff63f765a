//! The plugin's logic, which can be tested natively.
//!
//! An image contributes its size, scaled by the fraction of nodes that have it, so that pods do not pile up on the few
//! nodes that pulled it first. As in Kubernetes, the first reported size is used until no node has the image.

use orlop_sdk::apimachinery::json::pointer;
use orlop_sdk::scheduler::{BatchPlugin, Delta, Mirror, Prepared, Synced, column, dictionary};
use orlop_sdk::serde_json::Value;
use std::collections::{BTreeSet, HashMap};

const MIB: i64 = 1 << 20;
const MIN_THRESHOLD: i64 = 23 * MIB;
/// The upper threshold, per image.
const MAX_THRESHOLD: i64 = 1000 * MIB;

/// An image that is present on some nodes.
#[derive(Debug, Default)]
struct Held {
    bytes: u64,
    /// Slots, ascending.
    holders: Vec<u32>,
}

/// The plugin; it has no arguments.
#[derive(Debug, Default)]
pub struct ImageLocality {
    mirror: Mirror,
    /// Indexed by dictionary number.
    images: Vec<Held>,
    /// The images of each slot.
    listed: Vec<Vec<u32>>,
    classes: HashMap<u32, Vec<String>>,
}

/// A name without tag or digest means `latest`.
fn normalized(name: &str) -> String {
    if name.rfind(':').map_or(-1, to_i64) <= name.rfind('/').map_or(-1, to_i64) {
        format!("{name}:latest")
    } else {
        name.to_owned()
    }
}

fn to_i64(at: usize) -> i64 {
    i64::try_from(at).unwrap_or(i64::MAX)
}

fn images_of(pod: &Value) -> Vec<String> {
    let items = |path: &str| pointer::items(pod, path);
    let image = |c: &Value| c.get("image").and_then(Value::as_str).map(normalized);
    let volume = |v: &Value| v.pointer("/image/reference").and_then(Value::as_str).map(normalized);
    let containers = items("/spec/initContainers").chain(items("/spec/containers")).filter_map(image);
    containers.chain(items("/spec/volumes").filter_map(volume)).collect()
}

impl ImageLocality {
    /// Reindexes the images of changed slots. Returns the images whose change may affect the scores of other nodes.
    fn relist(&mut self, rows: &[u32]) -> BTreeSet<u32> {
        let mut changed = BTreeSet::new();
        self.listed.resize(self.mirror.slots(), Vec::new());
        self.images.resize_with(self.mirror.entries(dictionary::IMAGES).len(), Held::default);
        for slot in rows {
            let at = *slot as usize;
            let images =
                self.mirror.list(column::IMAGES, at).iter().map(|n| u32::try_from(*n).unwrap_or(u32::MAX));
            let sizes = self.mirror.list(column::IMAGE_SIZES, at);
            let Some(listed) = self.listed.get_mut(at) else { continue };
            for image in listed.drain(..) {
                if let Some(held) = self.images.get_mut(image as usize) {
                    held.holders.retain(|holder| holder != slot);
                    changed.insert(image);
                }
            }
            for (image, size) in images.zip(sizes) {
                let Some(held) = self.images.get_mut(image as usize) else { continue };
                if held.holders.is_empty() {
                    held.bytes = *size;
                }
                if let Err(place) = held.holders.binary_search(slot) {
                    held.holders.insert(place, *slot);
                    listed.push(image);
                    changed.insert(image);
                }
            }
        }
        changed
    }

    #[expect(clippy::cast_precision_loss, clippy::cast_possible_truncation, reason = "as upstream")]
    fn contribution(&self, held: &Held) -> i64 {
        let spread = held.holders.len() as f64 / self.mirror.nodes() as f64;
        (held.bytes as f64 * spread) as i64
    }
}

/// Scales the sum over all images to a score from 0 to 100.
fn priority(sum: i64, images: usize) -> u8 {
    let max = MAX_THRESHOLD.saturating_mul(to_i64(images));
    let sum = sum.max(MIN_THRESHOLD).min(max);
    u8::try_from(100 * (sum - MIN_THRESHOLD) / (max - MIN_THRESHOLD)).unwrap_or(u8::MAX)
}

impl BatchPlugin for ImageLocality {
    fn new(_args: &[u8]) -> Result<Self, String> {
        Ok(Self::default())
    }

    fn sync(&mut self, delta: Delta) -> Synced {
        if delta.full {
            self.images.clear();
            self.listed.clear();
        }
        let nodes = self.mirror.nodes();
        let rows = self.mirror.apply(delta);
        let changed = self.relist(&rows);
        let everywhere = nodes != self.mirror.nodes();
        let uses = |image: &String| {
            self.mirror.number(dictionary::IMAGES, image).is_some_and(|image| changed.contains(&image))
        };
        let stale = self.classes.iter().filter(|(_, images)| everywhere || images.iter().any(uses));
        let stale: Vec<u32> = stale.map(|(class, _)| *class).collect();
        Synced { checksum: self.mirror.checksum(), stale: stale.into() }
    }

    fn prepare(&mut self, class: u32, pod: &Value) -> Result<Prepared, String> {
        let images = images_of(pod);
        let is_held = |image: &String| {
            let number = self.mirror.number(dictionary::IMAGES, image);
            number.and_then(|n| self.images.get(n as usize)).is_some_and(|held| !held.holders.is_empty())
        };
        // Skip scoring while no node has any of the images.
        let skip_score = !images.iter().any(is_held);
        if images.is_empty() {
            self.classes.remove(&class);
        } else {
            self.classes.insert(class, images);
        }
        Ok(Prepared { skip_score, until_stale: skip_score, ..Prepared::default() })
    }

    fn release(&mut self, class: u32) {
        self.classes.remove(&class);
    }

    fn score(&mut self, class: u32, rows: &[u32]) -> Vec<u8> {
        let slots = self.mirror.slots();
        let images = self.classes.get(&class).map_or(&[][..], |images| images);
        let number = |image: &String| self.mirror.number(dictionary::IMAGES, image);
        let held = images.iter().filter_map(number).filter_map(|n| self.images.get(n as usize));
        let held: Vec<(&[u32], i64)> =
            held.map(|held| (held.holders.as_slice(), self.contribution(held))).collect();
        if !rows.is_empty() {
            let of = |slot: &u32, (holders, counts): &(&[u32], i64)| {
                if holders.binary_search(slot).is_ok() { *counts } else { 0 }
            };
            let sum = |slot: &u32| held.iter().map(|held| of(slot, held)).sum();
            return rows.iter().map(|slot| priority(sum(slot), images.len())).collect();
        }
        let mut scores = vec![0; slots];
        let mut sums = vec![0; if held.len() > 1 { slots } else { 0 }];
        // Adjacent nodes usually have the same images, so divide only when the sum changes.
        let mut last = (0, priority(0, images.len()));
        for (holders, counts) in &held {
            for slot in *holders {
                let mut sum = *counts;
                if let Some(before) = sums.get_mut(*slot as usize) {
                    *before += sum;
                    sum = *before;
                }
                if sum != last.0 {
                    last = (sum, priority(sum, images.len()));
                }
                if let Some(score) = scores.get_mut(*slot as usize) {
                    *score = last.1;
                }
            }
        }
        scores
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::scheduler::Stale;
    use orlop_sdk::scheduler::testing::{Bench, Nodes};
    use orlop_sdk::serde_json::json;

    fn nodes() -> Nodes {
        let mib = |n: u64| n << 20;
        Nodes::new(4)
            .dictionary(dictionary::IMAGES, &["a:latest", "r.io/b:1", "c:1"])
            .lists(column::IMAGES, &[&[0, 1], &[0], &[2], &[]])
            .lists(column::IMAGE_SIZES, &[&[mib(400), mib(1000)], &[mib(400)], &[mib(30)], &[]])
    }

    fn scores(pod: &Value) -> Vec<u8> {
        let mut bench: Bench<ImageLocality> = Bench::new(&json!({}), nodes(), pod).unwrap();
        bench.plugin.score(1, &[])
    }

    #[test]
    fn size_times_spread() {
        // a: 400 MiB on 2 of 4 nodes counts 200; (200 - 23) / (1000 - 23) = 18 %.
        assert_eq!(scores(&json!({"spec": {"containers": [{"image": "a"}]}})), [18, 18, 0, 0]);
        // With b: 200 + 250 of at most 2,000; (450 - 23) / (2000 - 23) = 21 %; a alone: 8 %.
        let both =
            json!({"spec": {"containers": [{"image": "a"}], "initContainers": [{"image": "r.io/b:1"}]}});
        assert_eq!(scores(&both), [21, 8, 0, 0]);
    }

    #[test]
    fn small_and_unknown_images_count_nothing() {
        assert_eq!(scores(&json!({"spec": {"containers": [{"image": "c:1"}]}})), [0; 4]);
        assert_eq!(scores(&json!({"spec": {"containers": [{"image": "nope"}]}})), [0; 4]);
    }

    #[test]
    fn the_first_reported_size_is_used() {
        let sizes = |bench: &mut Bench<ImageLocality>, mib: [u64; 3]| {
            let cells = mib.map(|mib| if mib == 0 { vec![] } else { vec![mib << 20] });
            let images = mib.map(|mib| if mib == 0 { vec![] } else { vec![0] });
            let rows = Nodes::rows(3, &[0, 1, 2])
                .lists(column::IMAGES, &images.each_ref().map(Vec::as_slice))
                .lists(column::IMAGE_SIZES, &cells.each_ref().map(Vec::as_slice));
            bench.plugin.sync(rows.delta());
            (bench.plugin.score(1, &[]), bench.plugin.score(1, &[0, 1, 2]))
        };
        let nodes = Nodes::new(3)
            .dictionary(dictionary::IMAGES, &["a:latest"])
            .lists(column::IMAGES, &[&[0], &[], &[]])
            .lists(column::IMAGE_SIZES, &[&[600 << 20], &[], &[]]);
        let pod = json!({"spec": {"containers": [{"image": "a"}]}});
        let mut bench: Bench<ImageLocality> = Bench::new(&json!({}), nodes, &pod).unwrap();
        // 600 MiB on one of three nodes; (200 - 23) / 977 = 18 %.
        assert_eq!(bench.plugin.score(1, &[]), [18, 0, 0]);
        // The second node reports 900 MiB, but 600 is used on two of three nodes: (400 - 23) / 977 = 38 %.
        let both = vec![38, 38, 0];
        assert_eq!(sizes(&mut bench, [600, 900, 0]), (both.clone(), both));
        // Once no node has the image, the next report sets its size.
        assert_eq!(sizes(&mut bench, [0, 0, 0]).0, [0, 0, 0]);
        let last = vec![0, 0, 28];
        assert_eq!(sizes(&mut bench, [0, 0, 900]), (last.clone(), last));
    }

    #[test]
    fn a_pull_elsewhere_makes_scores_stale() {
        let mut bench: Bench<ImageLocality> =
            Bench::new(&json!({}), nodes(), &json!({"spec": {"containers": [{"image": "a"}]}})).unwrap();
        let pulled = Nodes::new(4)
            .lists(column::IMAGES, &[&[0, 1], &[0], &[2], &[0]])
            .lists(column::IMAGE_SIZES, &[&[400 << 20, 1000 << 20], &[400 << 20], &[30 << 20], &[400 << 20]]);
        let delta = Delta { full: false, ..pulled.delta() };
        assert_eq!(bench.plugin.sync(delta).stale, Stale::Classes(vec![1]));
        // Three of four nodes: 300 MiB; (300 - 23) / 977 = 28 %.
        assert_eq!(bench.plugin.score(1, &[]), [28, 28, 0, 28]);
        assert_eq!(bench.plugin.score(1, &[3, 2]), [28, 0]);
    }

    #[test]
    fn names_are_normalized() {
        for (name, full) in [
            ("a", "a:latest"),
            ("r:5000/a", "r:5000/a:latest"),
            ("r:5000/a:1", "r:5000/a:1"),
            ("a@sha256:00", "a@sha256:00"),
        ] {
            assert_eq!(normalized(name), full);
        }
    }
}
