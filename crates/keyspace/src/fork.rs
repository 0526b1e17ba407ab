//! Forks: copy-on-write copies of a keyspace, on which writes can be tried without any effect on the original.
//!
//! Invariant: the same writes give the same results on a fork as on its original, until the fork is abandoned.

use crate::Keyspace;

/// The work that may still be done on a fork, in a unit that its user chooses.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ForkBudget {
    Left(usize),
    Exceeded,
}

impl Keyspace {
    /// Whether this is the result of [`Keyspace::fork`].
    #[inline]
    pub fn is_fork(&self) -> bool {
        self.fork_budget.is_some()
    }

    /// Whether this is a fork that has stayed within its budget.
    pub fn is_intact_fork(&self) -> bool {
        matches!(self.fork_budget, Some(ForkBudget::Left(_)))
    }

    /// Takes `work` from the budget of a fork, and abandons the fork if that is too much.
    pub fn charge_fork(&mut self, work: usize) {
        if let Some(ForkBudget::Left(left)) = self.fork_budget {
            self.fork_budget = Some(left.checked_sub(work).map_or(ForkBudget::Exceeded, ForkBudget::Left));
        }
    }
}
