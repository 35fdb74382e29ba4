//! The locks under comparison.

use crate::{
    Result,
    cell::Cell,
    locks::{Baton, Kind, Lock, Quorlock, Rslock},
    node::{Layout, Node},
};

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Contender {
    Ideal,
    Rslock,
    Quorlock,
}

impl Contender {
    /// All contenders, with their names on the command line.
    pub const ALL: [(&str, Self); 3] =
        [("ideal", Self::Ideal), ("rslock", Self::Rslock), ("quorlock", Self::Quorlock)];

    pub fn title(self) -> &'static str {
        match self {
            Self::Ideal => "ideal queue",
            Self::Rslock => "rslock",
            Self::Quorlock => "quorlock",
        }
    }

    /// Returns `true` if the contender has the cell's lock kind and can use its servers.
    pub fn supports(self, cell: &Cell) -> bool {
        self != Self::Rslock || (cell.kind == Kind::PLAIN && cell.layout == Layout::Single)
    }

    /// Connects the workers of `cell`. Those of one quorlock client share a `Locker`.
    pub fn connect(self, cell: &Cell, node: &Node) -> Result<Vec<Box<dyn Lock>>> {
        let url = node.owner().tcp_url();
        let count = cell.clients * cell.workers;
        let mut workers: Vec<Box<dyn Lock>> = Vec::new();
        match self {
            Self::Ideal => {
                for _ in 0..cell.places() {
                    Baton::create(node.owner(), cell.keys)?;
                }
                for _ in 0..count {
                    workers.push(Box::new(Baton::connect(&url)?));
                }
            }
            Self::Rslock => {
                for _ in 0..count {
                    workers.push(Box::new(Rslock::connect(vec![url.clone()])?));
                }
            }
            Self::Quorlock => {
                for _ in 0..cell.clients {
                    let locker = test_support::eager().node(&node.url).connect()?;
                    for _ in 0..cell.workers {
                        let locker = locker.clone();
                        workers.push(Box::new(Quorlock { locker, kind: cell.kind }));
                    }
                }
            }
        }
        Ok(workers)
    }
}
