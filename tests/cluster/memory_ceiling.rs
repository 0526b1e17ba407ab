//! No command exhausts the memory of the nodes, or costs an election.
