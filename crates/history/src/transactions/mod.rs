//! Elle-style checker for transactions that append to lists and read them.
//!
//! A list reveals the order of its appends, so reads imply dependencies between transactions:
//!
//! ```text
//! edge  from                                         to
//! ww    the appender of an element                   the appender of the next element
//! wr    the appender of the last element of a read   the reader
//! rw    the reader of a list                         the appender of the first element that the read lacks
//! rt    a completed transaction                      a transaction called after that
//! ```
//!
//! A cycle of these edges is an anomaly, because no serial order satisfies them all. [`graph`] finds cycles.
//!
//! See Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations", 2020, sections 4 to
//! 6.

mod graph;

use std::collections::{BTreeMap, HashMap, HashSet};

use self::graph::{Edge, Graph};
use crate::verdict::{AnomalyKind, Verdict};
use crate::{Action, Operation, Reply, Step};

/// The number of reads of the complete list that get an edge to each append that no read saw.
const LAST_READS: usize = 16;

/// The append of one element.
#[derive(Debug, Clone, Copy)]
struct Append {
    writer: usize,
    /// Whether the same transaction later appended another element to the same list.
    is_intermediate: bool,
}

/// One transaction's read of a list.
struct Read<'a> {
    reader: usize,
    elements: Vec<&'a str>,
    /// The number of elements that precede the transaction's own appends.
    before: usize,
}

#[derive(Default)]
struct List<'a> {
    appends: HashMap<&'a str, Append>,
    /// In call order.
    appended: Vec<&'a str>,
    reads: Vec<Read<'a>>,
}

pub(crate) fn check(operations: &[Operation], verdict: &mut Verdict) {
    let mut lists: BTreeMap<&str, List<'_>> = BTreeMap::new();
    let mut order: Vec<usize> =
        (0..operations.len()).filter(|at| matches!(operations[*at].action, Action::Transaction(_))).collect();
    order.sort_by_key(|at| operations[*at].called);
    for at in &order {
        collect(operations, *at, &mut lists, verdict);
    }
    let mut graph = Graph::new(operations);
    for (key, list) in &lists {
        if list.reads.iter().all(|read| check_read(operations, key, list, read, verdict)) {
            add_dependencies(operations, key, list, &mut graph, verdict);
        }
    }
    add_real_time_edges(operations, &order, &mut graph);
    for cycle in graph.cycles() {
        let names: Vec<_> = cycle.edges.iter().map(|edge| edge.text()).collect();
        let why = if names.is_empty() { "too many edges to list".to_owned() } else { names.join(", ") };
        let text = format!("dependency cycle, in which each transaction must precede the next: {why}");
        verdict.add(cycle.kind, &format!("{} transactions", cycle.members.len()), text, &cycle.members);
    }
}

fn collect<'a>(
    operations: &'a [Operation],
    at: usize,
    lists: &mut BTreeMap<&'a str, List<'a>>,
    verdict: &mut Verdict,
) {
    let Action::Transaction(steps) = &operations[at].action else { return };
    let replies = operations[at].reply().map(Reply::parts).unwrap_or_default();
    let mut own: HashMap<&str, Vec<&str>> = HashMap::new();
    for (number, step) in steps.iter().enumerate() {
        match step {
            Step::Append(key, element) => {
                let list = lists.entry(key).or_default();
                let own = own.entry(key).or_default();
                if let Some(last) = own.last().and_then(|last| list.appends.get_mut(last)) {
                    last.is_intermediate = true;
                }
                own.push(element);
                list.appends.insert(element, Append { writer: at, is_intermediate: false });
                list.appended.push(element);
            }
            Step::Read(key) => {
                let Some(reply) = replies.get(number) else { continue };
                let elements: Vec<_> = reply.parts().iter().filter_map(Reply::as_text).collect();
                let own = own.get(key.as_str()).map(Vec::as_slice).unwrap_or_default();
                if !elements.ends_with(own) {
                    let text = format!("{key}: a transaction did not read its own append");
                    verdict.add(AnomalyKind::IncompatibleOrder, key, text, &[at]);
                    continue;
                }
                let before = elements.len() - own.len();
                lists.entry(key).or_default().reads.push(Read { reader: at, elements, before });
            }
        }
    }
}

/// Reports anomalies within one read. Returns whether it can be compared with others: its elements are unique, and come
/// from appends that were not rejected.
fn check_read(
    operations: &[Operation],
    key: &str,
    list: &List<'_>,
    read: &Read<'_>,
    verdict: &mut Verdict,
) -> bool {
    let mut known = HashSet::new();
    for element in &read.elements {
        let Some(append) = list.appends.get(element) else {
            let text = format!("{key}: {element} was read but never appended");
            verdict.add(AnomalyKind::NeverWritten, key, text, &[read.reader]);
            return false;
        };
        if !known.insert(element) {
            let text = format!("{key}: {element} was appended once but appears twice");
            verdict.add(AnomalyKind::Duplicate, key, text, &[append.writer, read.reader]);
            return false;
        }
        if operations[append.writer].is_rejected() {
            let text =
                format!("{key}: {element} was read, but the transaction that appended it was rejected");
            verdict.add(AnomalyKind::AbortedRead, key, text, &[append.writer, read.reader]);
            return false;
        }
    }
    let last = read.before.checked_sub(1).and_then(|last| list.appends.get(read.elements[last]));
    if let Some(append) = last.filter(|append| append.is_intermediate && append.writer != read.reader) {
        let text = format!("{key}: a read saw only part of another transaction's appends");
        verdict.add(AnomalyKind::IntermediateRead, key, text, &[append.writer, read.reader]);
    }
    true
}

/// Adds the edges that the reads of a list imply.
fn add_dependencies(
    operations: &[Operation],
    key: &str,
    list: &List<'_>,
    graph: &mut Graph<'_>,
    verdict: &mut Verdict,
) {
    let Some(longest) = list.reads.iter().max_by_key(|read| read.elements.len()) else { return };
    let writer = |element: &str| list.appends[element].writer;
    if let Some(other) = list.reads.iter().find(|read| !longest.elements.starts_with(&read.elements)) {
        let at = longest.elements.iter().zip(&other.elements).take_while(|(a, b)| a == b).count();
        let [one, two] = [longest.elements[at], other.elements[at]];
        let text =
            format!("{key}: one read has {one} where another has {two}: an append was lost or reordered");
        let shown = [longest.reader, other.reader, writer(one), writer(two)];
        verdict.add(AnomalyKind::IncompatibleOrder, key, text, &shown);
        return;
    }
    for pair in longest.elements.windows(2) {
        graph.add(writer(pair[0]), writer(pair[1]), Edge::WriteWrite);
    }
    // An acknowledged append that no read saw must follow all reads.
    let seen: HashSet<&str> = longest.elements.iter().copied().collect();
    let unseen: Vec<usize> = list
        .appended
        .iter()
        .filter(|element| !seen.contains(*element))
        .map(|element| writer(element))
        .filter(|writer| operations[*writer].reply().is_some())
        .collect();
    if let Some(last) = longest.elements.last() {
        unseen.iter().for_each(|next| graph.add(writer(last), *next, Edge::WriteWrite));
    }
    let mut last_reads = Vec::new();
    for read in &list.reads {
        if let Some(last) = read.before.checked_sub(1) {
            graph.add(writer(read.elements[last]), read.reader, Edge::WriteRead);
        }
        match longest.elements.get(read.before) {
            Some(next) => graph.add(read.reader, writer(next), Edge::ReadWrite),
            None => last_reads.push(read.reader),
        }
    }
    // The reads are in call order, and the latest are the most likely to form a cycle.
    for reader in last_reads.iter().rev().take(LAST_READS) {
        unseen.iter().for_each(|next| graph.add(*reader, *next, Edge::ReadWrite));
    }
}

/// Adds edges from each transaction to those called after it completed, omitting the edges that transitivity implies.
fn add_real_time_edges(operations: &[Operation], order: &[usize], graph: &mut Graph<'_>) {
    let mut completions: Vec<usize> =
        order.iter().copied().filter(|at| operations[*at].reply().is_some()).collect();
    completions.sort_by_key(|at| operations[*at].completed());
    let mut completions = completions.into_iter().peekable();
    // The frontier: completed transactions that precede no other completed transaction in real time.
    let mut frontier: Vec<usize> = Vec::new();
    for at in order {
        let called = operations[*at].called;
        while let Some(over) = completions.next_if(|over| operations[*over].completed() < called) {
            frontier.retain(|earlier| operations[*earlier].completed() >= operations[over].called);
            frontier.push(over);
        }
        if !operations[*at].is_rejected() {
            frontier.iter().for_each(|earlier| graph.add(*earlier, *at, Edge::RealTime));
        }
    }
}
