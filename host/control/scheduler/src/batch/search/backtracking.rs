//! A depth-first search for a placement of a group on a set of nodes.
//!
//! A group fits if its pods pass the filters one after another in some order. Unless it is interrupted, the search finds
//! such an order or proves that there is none. It tries several orders only if the order can matter.

use super::effort::Allowance;
use super::packing::{Packing, Pending, one_per_domain};
use super::shapes::Shape;
use super::{Interrupted, Placed, Search};
use crate::batch::what_if::Trial;
use crate::table::Slot;
use std::collections::{BTreeSet, HashSet};
use xxhash_rust::xxh3::xxh3_128;

/// With up to this many shapes, all are evaluated after each move, which finds dead ends sooner.
const MAX_EAGER_SHAPES: usize = 8;

/// Places the next pod of a shape on a node. Both are positions.
#[derive(Clone, Copy)]
struct Move {
    shape: usize,
    node: usize,
}

/// A move that was made.
struct Frame {
    made: Move,
    /// The nodes that are ruled out with its own.
    similar: Vec<usize>,
    /// The length of [`Backtracking::exclusions`] before it.
    exclusions: usize,
}

/// See the module.
pub(super) struct Backtracking<'a, 't> {
    trial: &'a mut Trial<'t>,
    search: &'a Search<'a>,
    allowance: &'a mut Allowance,
    shapes: &'a [Shape],
    nodes: &'a [Slot],
    packing: Packing,
    topology_keys: BTreeSet<&'a str>,
    /// Whether the order of the pods can matter.
    is_ordered: bool,
    /// Whether the order also decides which devices the pods get.
    orders_devices: bool,
    /// By shape and node, whether the filters passed before the first move.
    initial: Vec<Vec<bool>>,
    stack: Vec<Frame>,
    /// The number of placed pods, by shape.
    counts: Vec<usize>,
    /// The shapes of the placed pods, by node.
    contents: Vec<Vec<usize>>,
    /// If the order does not matter: the moves that fail after those on the stack, also by shape and node.
    exclusions: Vec<Move>,
    is_excluded: Vec<Vec<bool>>,
    /// If it matters: a hash of the moves on the stack, and those of the states that cannot be completed.
    state: u128,
    dead_ends: HashSet<u128>,
    /// Whether a failure on one node also rules out those that look the same, and whether that has happened.
    skips_similar: bool,
    has_skipped: bool,
}

impl<'a, 't> Backtracking<'a, 't> {
    /// Returns the pods in the order in which they were added to the table. Otherwise the table is unchanged.
    pub(super) fn run(
        trial: &'a mut Trial<'t>,
        search: &'a Search<'a>,
        allowance: &'a mut Allowance,
        shapes: &'a [Shape],
        nodes: &'a [Slot],
    ) -> Result<Option<Placed>, Interrupted> {
        allowance.spend(shapes.len() * nodes.len())?;
        let claimants = shapes.iter().filter(|shape| shape.claims_devices()).count();
        let orders_devices = claimants > 1 || claimants == 1 && trial.placer.devices().span_nodes();

        let mut this = Self {
            packing: Packing::new(trial.placer.table(), trial.jobs.resources.names(), shapes, nodes),
            topology_keys: shapes.iter().flat_map(Shape::topology_keys).collect(),
            is_ordered: orders_devices || !shapes.iter().all(Shape::is_independent),
            orders_devices,
            initial: Vec::new(),
            stack: Vec::new(),
            counts: vec![0; shapes.len()],
            contents: vec![Vec::new(); nodes.len()],
            exclusions: Vec::new(),
            is_excluded: vec![vec![false; nodes.len()]; shapes.len()],
            state: 0,
            dead_ends: HashSet::new(),
            skips_similar: true,
            has_skipped: false,
            trial,
            search,
            allowance,
            shapes,
            nodes,
        };

        let result = this.solve();
        if !matches!(result, Ok(true)) {
            this.reset();
        }
        Ok(result?.then(|| this.placed()))
    }

    fn solve(&mut self) -> Result<bool, Interrupted> {
        self.initial = (0..self.shapes.len()).map(|shape| self.evaluate(shape)).collect::<Result<_, _>>()?;
        if self.next_move()?.is_none() || !self.do_shapes_fit_alone()? {
            return Ok(false);
        }

        let is_found = self.explore()?;
        if is_found || !self.has_skipped {
            return Ok(is_found);
        }

        // A plugin may tell nodes apart that look the same, so only a search of all nodes is a proof.
        self.reset();
        self.skips_similar = false;
        self.explore()
    }

    /// Finds a shortage of something that only plugins count, such as devices or volumes.
    fn do_shapes_fit_alone(&mut self) -> Result<bool, Interrupted> {
        let shapes = self.shapes.iter().enumerate();
        for (shape, _) in shapes.filter(|(_, it)| it.is_independent() && it.is_greedy_optimal) {
            while self.remaining(shape) > 0 {
                let Some(node) = self.evaluate(shape)?.iter().position(|fits| *fits) else {
                    return Ok(false);
                };
                self.push(Frame { made: Move { shape, node }, similar: Vec::new(), exclusions: 0 });
            }
            self.reset();
        }
        Ok(true)
    }

    fn explore(&mut self) -> Result<bool, Interrupted> {
        let pods: usize = self.shapes.iter().map(|shape| shape.pods.len()).sum();
        while self.stack.len() < pods {
            if let Some(frame) = self.next_move()? {
                self.push(frame);
                continue;
            }

            let Some(Frame { made, similar, .. }) = self.pop() else { return Ok(false) };
            self.has_skipped |= !similar.is_empty();
            for node in similar.into_iter().chain([made.node]) {
                self.rule_out(Move { node, ..made });
            }
        }
        Ok(true)
    }

    /// Returns the most promising move that is not ruled out, or `None` at a dead end.
    fn next_move(&mut self) -> Result<Option<Frame>, Interrupted> {
        self.allowance.spend(self.shapes.len() * self.nodes.len())?;
        let is_eager = self.shapes.len() <= MAX_EAGER_SHAPES;

        let mut fitting = self.initial.clone();
        let mut pending = Vec::new();
        for (shape, fits) in fitting.iter_mut().enumerate() {
            if self.remaining(shape) == 0 {
                continue;
            }
            if is_eager || !self.shapes[shape].is_independent() {
                *fits = self.evaluate(shape)?;
            }
            pending.push(self.pending(shape, fits));
        }
        if !self.packing.may_fit(&pending) {
            return Ok(None);
        }

        // The largest and the most constrained pods have the fewest places.
        pending.sort_by_key(|it| it.total);
        for &Pending { shape, ref capacity, .. } in
            pending.iter().take(if self.is_ordered { usize::MAX } else { 1 })
        {
            if !is_eager {
                fitting[shape] = self.evaluate(shape)?;
            }

            let is_open = |&node: &usize| fitting[shape][node] && !self.is_ruled_out(Move { shape, node });
            let open = (0..self.nodes.len()).filter(is_open);
            let rank = |&node: &usize| (self.packing.harm(&pending, shape, node), capacity[node]);
            let Some(node) = open.clone().min_by_key(rank) else { continue };

            let is_similar = |&other: &usize| {
                other != node
                    && pending.iter().all(|it| it.capacity[node] == it.capacity[other])
                    && self.look_alike(node, other)
            };
            let similar = if self.skips_similar { open.filter(is_similar).collect() } else { Vec::new() };
            return Ok(Some(Frame {
                made: Move { shape, node },
                similar,
                exclusions: self.exclusions.len(),
            }));
        }
        Ok(None)
    }

    fn remaining(&self, shape: usize) -> usize {
        self.shapes[shape].pods.len() - self.counts[shape]
    }

    /// Returns on which nodes the next pod of a shape fits.
    fn evaluate(&mut self, shape: usize) -> Result<Vec<bool>, Interrupted> {
        self.allowance.spend(self.nodes.len())?;
        Ok(self.trial.fitting(self.search, &self.shapes[shape].pods[self.counts[shape]], self.nodes)?)
    }

    fn pending(&self, shape: usize, fits: &[bool]) -> Pending {
        let Shape { is_unpredictable, depends_on, footprint, exclusive_keys, .. } = &self.shapes[shape];
        let may_gain_nodes = *is_unpredictable || depends_on.iter().any(|other| self.remaining(*other) > 0);
        let per_node = if footprint.host_ports.is_empty() { i64::MAX } else { 1 };

        let capacity = |(node, fits): (usize, &bool)| {
            let is_usable = may_gain_nodes || *fits && !self.is_excluded[shape][node];
            if is_usable { self.packing.capacity(shape, node).min(per_node) } else { 0 }
        };
        let capacity: Vec<i64> = fits.iter().enumerate().map(capacity).collect();

        let table = self.trial.placer.table();
        let domains = exclusive_keys.iter().map(|key| one_per_domain(table, key, self.nodes, &capacity));
        let total = domains.fold(capacity.iter().sum(), i64::min);
        Pending { shape, pods: self.remaining(shape) as i64, capacity, total }
    }

    fn look_alike(&self, a: usize, b: usize) -> bool {
        let label = |node: usize, key| self.trial.placer.table().label(self.nodes[node], key);
        self.packing.free(a) == self.packing.free(b)
            && self.contents[a] == self.contents[b]
            && self.topology_keys.iter().all(|key| label(a, key) == label(b, key))
    }

    /// Returns what a move adds to the hash of the state. Orders with the same effect have the same sum.
    fn hash(&self, Move { shape, node }: Move) -> u128 {
        let position = match self.orders_devices {
            true if self.trial.placer.devices().span_nodes() => self.stack.len(),
            true => self.contents[node].len(),
            false => 0,
        };
        xxh3_128([shape, node, position].map(usize::to_le_bytes).as_flattened())
    }

    fn is_ruled_out(&self, next: Move) -> bool {
        match self.is_ordered {
            true => self.dead_ends.contains(&self.state.wrapping_add(self.hash(next))),
            false => self.is_excluded[next.shape][next.node],
        }
    }

    fn rule_out(&mut self, failed: Move) {
        if self.is_ordered {
            self.dead_ends.insert(self.state.wrapping_add(self.hash(failed)));
        } else {
            self.is_excluded[failed.shape][failed.node] = true;
            self.exclusions.push(failed);
        }
    }

    fn push(&mut self, frame: Frame) {
        let made = frame.made;
        self.shift(made, 1);
        self.state = self.state.wrapping_add(self.hash(made));
        self.counts[made.shape] += 1;
        self.contents[made.node].push(made.shape);
        self.stack.push(frame);
    }

    fn pop(&mut self) -> Option<Frame> {
        let frame = self.stack.pop()?;
        self.contents[frame.made.node].pop();
        self.counts[frame.made.shape] -= 1;
        self.state = self.state.wrapping_sub(self.hash(frame.made));
        self.shift(frame.made, -1);
        self.keep_exclusions(frame.exclusions);
        Some(frame)
    }

    fn shift(&mut self, Move { shape, node }: Move, sign: i64) {
        self.trial.placer.shift(&self.shapes[shape].pods[self.counts[shape]], self.nodes[node], sign);
        self.packing.shift(shape, node, sign);
    }

    fn keep_exclusions(&mut self, count: usize) {
        for Move { shape, node } in self.exclusions.drain(count..) {
            self.is_excluded[shape][node] = false;
        }
    }

    fn reset(&mut self) {
        while self.pop().is_some() {}
        self.keep_exclusions(0);
        self.dead_ends.clear();
    }

    fn placed(&self) -> Placed {
        let mut pods: Vec<_> = self.shapes.iter().map(|shape| shape.pods.iter()).collect();
        let moves = self.stack.iter().map(|frame| frame.made);
        moves.filter_map(|it| Some((pods[it.shape].next()?.clone(), self.nodes[it.node]))).collect()
    }
}
