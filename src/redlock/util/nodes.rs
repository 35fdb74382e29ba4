//! Node IDs and sets of nodes.

use std::ops::{BitOr, BitOrAssign};

/// The index of a node in the configuration.
///
/// A configured node can consist of several servers, such as the masters of a cluster. Those
/// servers get IDs of their own, after the configured nodes. With three nodes, IDs 0 to 2 are the
/// nodes, and IDs from 3 are individual servers.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct NodeId(u16);

impl NodeId {
    /// Returns the IDs of the first `count` nodes.
    pub fn all(count: u8) -> impl ExactSizeIterator<Item = Self> + Clone {
        (0..count.into()).map(Self)
    }

    /// Returns the ID for `index`, or `None` if the index is too large.
    pub fn at(index: usize) -> Option<Self> {
        u16::try_from(index).ok().map(Self)
    }

    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// A bit set of configured nodes, of which there are at most 15.
#[derive(Clone, Copy, Default, Eq, Hash, PartialEq)]
pub struct NodeSet(u16);

impl NodeSet {
    /// Creates the set of the nodes with an index below `count`.
    pub fn first_n(count: usize) -> Self {
        Self(u16::try_from((1_u32 << count.min(16)) - 1).unwrap_or(u16::MAX))
    }

    /// Creates a set from a mask in which bit `i` stands for the node with index `i`.
    pub fn from_bits(bits: u16) -> Self {
        Self(bits)
    }

    pub fn bits(self) -> u16 {
        self.0
    }

    pub fn insert(&mut self, node: NodeId) {
        self.0 |= 1 << node.0;
    }

    pub fn remove(&mut self, node: NodeId) {
        self.0 &= !(1 << node.0);
    }

    pub fn contains(self, node: NodeId) -> bool {
        self.0 & (1 << node.0) != 0
    }

    /// Returns the nodes of this set that are not in `other`.
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Returns the nodes that are in both sets.
    pub fn within(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn len(self) -> u32 {
        self.0.count_ones()
    }

    /// Removes and returns the node with the lowest index.
    pub fn pop(&mut self) -> Option<NodeId> {
        if self.is_empty() {
            return None;
        }
        let first = NodeId(u16::try_from(self.0.trailing_zeros()).ok()?);
        self.0 &= self.0 - 1;
        Some(first)
    }
}

impl From<NodeId> for NodeSet {
    fn from(node: NodeId) -> Self {
        Self(1 << node.0)
    }
}

impl BitOr for NodeSet {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOrAssign for NodeSet {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

impl Iterator for NodeSet {
    type Item = NodeId;

    fn next(&mut self) -> Option<NodeId> {
        self.pop()
    }
}

impl FromIterator<NodeId> for NodeSet {
    fn from_iter<I: IntoIterator<Item = NodeId>>(nodes: I) -> Self {
        let mut set = Self::default();
        nodes.into_iter().for_each(|node| set.insert(node));
        set
    }
}

impl std::fmt::Debug for NodeSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.map(|node| node.0)).finish()
    }
}
