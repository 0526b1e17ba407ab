use std::assert_matches;

use quorate_settings::ClusterId;

use super::*;
use crate::membership::admin::RefusalKind;
use crate::membership::rules::tests::members;

const OLD: ClusterId = ClusterId(7);
const NEW: ClusterId = ClusterId(u128::MAX);

fn end(committed: (u64, u64), tail: &[(u64, u64)]) -> LogEnd {
    let id = |&(term, index): &(u64, u64)| EntryId { term, leader: 1, index };
    LogEnd { committed: id(&committed), tail: tail.iter().map(id).collect() }
}

/// A running member of three voters and three learners.
fn running(number: u32) -> Standing {
    let survivor = Survivor {
        node: number.into(),
        end: end((2, 10), &[]),
        ..Survivor::of(&members(&[1, 2, 3], &[4, 5, 6]))
    };
    Standing { cluster: OLD, number, survivor: Some(survivor), ..Standing::default() }
}

fn survey(survivors: &[u32], change: impl Fn(&mut Survivor)) -> Survey {
    let standing = |number| {
        let mut standing = running(number);
        standing.survivor.iter_mut().for_each(&change);
        standing
    };
    let hosts = Survivor::of(&members(&[1, 2, 3], &[4, 5, 6])).hosts.into_iter();
    let reply = |number| match survivors.contains(&number) {
        true => Reply::Standing(Box::new(standing(number))),
        false => Reply::Unreachable("down".into()),
    };
    let members = hosts.map(|(number, host)| (number, (host, reply(number)))).collect();
    Survey { own: standing(survivors[0]), members, archive: Ok(None), is_reversal: false }
}

fn plan(survivors: &[u32]) -> Plan {
    Plan { successor: NEW, ..survey(survivors, |_| ()).plan().unwrap().0 }
}

fn refusal(survey: &Survey) -> RefusalKind {
    survey.plan().unwrap_err().kind
}

/// A node's record, with what it knows at run time.
#[derive(Clone)]
struct Node(u32, Record);

impl Node {
    fn standing(&self) -> Standing {
        Standing { number: self.0, survivor: running(self.0).survivor, ..self.1.standing(OLD) }
    }

    fn hears(&mut self, other: &Node) {
        let sent = serde_json::from_slice(&serde_json::to_vec(&other.standing()).unwrap()).unwrap();
        self.1.learn(&self.standing(), &sent);
    }

    fn frozen(number: u32, plan: Plan) -> Node {
        let mut record = Record::default();
        record.freeze(plan, &Survivor::default());
        Node(number, record)
    }

    fn decided(number: u32, plan: Plan) -> Node {
        let (successor, mut node) = (plan.successor, Node::frozen(number, plan));
        let lineage =
            quorate_storage::Lineage { parent: Some(OLD), index: 10, time_ms: 0, fingerprint: 0 }.into();
        node.1.decide(successor, Decision { founder: number, lineage, source: end((2, 10), &[]) });
        node
    }
}

#[test]
fn a_plan_is_refused_while_the_old_cluster_may_serve() {
    assert_eq!(refusal(&survey(&[4, 1, 2], |_| ())), RefusalKind::Unsafe);
    assert_eq!(refusal(&survey(&[4], |one| one.leader_silence_ms = Some(14_000))), RefusalKind::Busy);
    assert!(survey(&[4], |one| one.leader_silence_ms = Some(16_000)).plan().is_ok());
    let archived = |index, age| Survey {
        archive: Ok(Some((end((2, index), &[]), Duration::from_secs(age), 0))),
        ..survey(&[4], |_| ())
    };
    assert_eq!(refusal(&archived(11, 1)), RefusalKind::Busy);
    assert_eq!(archived(10, 1).plan().unwrap().1.source, Some(4));
    assert_eq!(archived(11, 20).plan().unwrap().1.source, None);
}

#[test]
fn a_plan_is_refused_if_a_survivor_cannot_take_part() {
    assert_eq!(refusal(&survey(&[4], |one| one.obstacle = Some("is embedded".into()))), RefusalKind::Invalid);
    let mut older = survey(&[4], |_| ());
    older.members.get_mut(&5).unwrap().1 = Reply::Unable;
    assert!(older.plan().unwrap_err().detail.starts_with("node 5 at host5:1 runs a version without"));
}

#[test]
fn a_switchover_that_has_lost_its_old_voters_needs_a_take_over() {
    let joint = survey(&[4, 5, 6], |one| one.voters.push([4, 5, 6].into()));
    assert!(joint.plan().is_ok());
}

#[test]
fn the_newest_copy_with_all_committed_entries_is_chosen() {
    let founder = |ends: [LogEnd; 3]| plan(&[4, 5, 6]).choose(&(4..).zip(ends).collect()).founder;
    // The longest log is that of a deposed leader.
    assert_eq!(founder([end((2, 9), &[(2, 50)]), end((2, 9), &[(3, 12)]), end((2, 9), &[])]), 5);
    // Raft's figure 8: a leader of term 4 has committed an entry of term 2, which the log of term 3 lacks.
    assert_eq!(founder([end((1, 9), &[(3, 10)]), end((1, 9), &[]), end((2, 10), &[])]), 6);
    assert_eq!(founder([end((2, 10), &[]), end((1, 8), &[(2, 11), (3, 12)]), end((1, 9), &[(5, 10)])]), 5);
}

#[test]
fn the_voters_are_an_odd_number_with_the_founder() {
    for (survivors, newest, expected) in [
        (&[3][..], 3, &[3][..]),
        (&[4, 5], 5, &[5]),
        (&[4, 5, 6], 6, &[4, 5, 6]),
        (&[3, 4, 5, 6], 6, &[4, 5, 6]),
        (&[3, 4, 5, 6], 3, &[3, 4, 5]),
    ] {
        let mut plan = plan(survivors);
        plan.survivors.range_mut(4..).for_each(|(_, host)| host.site = "second".into());
        let ends = survivors.iter().map(|number| (*number, end((2, 10 + u64::from(*number == newest)), &[])));
        assert_eq!(Vec::from_iter(plan.choose(&ends.collect()).voters), expected);
    }
}

#[test]
fn an_abandoned_plan_spreads_and_never_freezes_a_node_again() {
    let (mut four, mut five) = (Node::frozen(4, plan(&[4, 5])), Node(5, Record::default()));
    five.hears(&four);
    assert_matches!(five.1.step(OLD), Some(Step::Frozen(_)));
    five.1.abandon(&plan(&[4, 5]), "aborted".into());
    five.hears(&four);
    four.hears(&five);
    assert_eq!((four.1.step(OLD), five.1.step(OLD)), (None, None));
    assert_eq!(four.1.abandoned[0].reason, "aborted");
}

#[test]
fn a_decision_moves_the_survivors_and_fences_all_others() {
    let four = Node::decided(4, plan(&[4, 5]));
    let (mut five, mut one, mut two) =
        (Node::frozen(5, plan(&[4, 5])), Node(1, Record::default()), Node(2, Record::default()));
    one.hears(&five);
    assert_eq!(one.1.step(OLD), None, "nothing is decided yet");
    one.hears(&four);
    two.hears(&one);
    assert_matches!(two.1.step(OLD), Some(Step::Fenced(fence)) if fence.successor == NEW);
    five.hears(&two);
    five.hears(&four);
    assert_matches!(five.1.step(OLD), Some(Step::Forming(..)));
    five.1.abandon(&plan(&[4, 5]), "too late".into());
    assert_eq!(five.standing().cluster, NEW);
}

#[test]
fn a_reversal_fences_the_successor() {
    let (mut four, mut one) = (Node::decided(4, plan(&[4])), Node(1, Record::default()));
    one.hears(&four);
    let mut survey = Survey { own: one.standing(), ..survey(&[1, 2, 3], |_| ()) };
    survey.is_reversal = true;
    let reversal = Plan { successor: ClusterId(9), ..survey.plan().unwrap().0 };
    let mut frozen = Node(1, Record { fence: one.1.fence, ..Node::frozen(1, reversal.clone()).1 });
    frozen.hears(&four);
    assert_matches!(frozen.1.step(OLD), Some(Step::Frozen(_)));
    let mut one = Node::decided(1, reversal);
    one.hears(&four);
    four.hears(&one);
    assert_eq!(
        (one.standing().fence, four.standing().fence.map(|fence| fence.successor)),
        (None, Some(ClusterId(9)))
    );
}

#[test]
fn a_restored_copy_is_a_rival_and_fences_nobody() {
    let restored = |cluster, parent| Standing {
        cluster,
        is_serving: true,
        lineage: Some(quorate_storage::Lineage { parent, index: 1, time_ms: 1, fingerprint: 1 }.into()),
        ..Standing::default()
    };
    let old = Standing { is_serving: true, ..running(1) };
    let mut record = Record::default();
    record.learn(&old, &restored(ClusterId(8), Some(OLD)));
    assert_eq!(record, Record::default());
    assert!(
        old.is_rival_of(&restored(ClusterId(8), Some(OLD))) && restored(ClusterId(8), None).is_rival_of(&old)
    );
    assert!(restored(ClusterId(8), Some(OLD)).is_rival_of(&restored(ClusterId(9), Some(OLD))));
    assert!(
        !old.is_rival_of(&restored(ClusterId(8), Some(ClusterId(1))))
            && !running(1).is_rival_of(&restored(ClusterId(8), Some(OLD)))
    );
}

#[test]
fn the_stored_record_is_pinned() {
    let mut node = Node::decided(4, plan(&[4]));
    node.1.abandon(&Plan { successor: ClusterId(3), ..plan(&[4]) }, "aborted".into());
    node.1.fence = Some(Fence {
        successor: ClusterId(9),
        replaced: node.1.replaced.1.clone(),
        addresses: vec!["a:1".into()],
    });
    node.1.attempt.iter_mut().for_each(|attempt| attempt.plan.lost.retain(|number, _| *number == 1));
    let stored = include_str!("record-v1.json").trim_end();
    assert_eq!(serde_json::to_string(&node.1).unwrap(), stored);
    assert_eq!(serde_json::from_str::<Record>(stored).unwrap(), node.1);
}

/// Returns the founder, which has decided, and another survivor, which has aborted without knowing that.
fn aborted_too_late() -> (Node, Node) {
    let mut five = Node::frozen(5, plan(&[4, 5, 6]));
    five.1.abandon(&plan(&[4, 5, 6]), "aborted".into());
    (Node::decided(4, plan(&[4, 5, 6])), five)
}

#[test]
fn a_survivor_that_has_aborted_too_late_can_still_form_the_successor() {
    let ((four, mut five), mut one) = (aborted_too_late(), Node(1, Record::default()));
    assert!(!five.1.resume(&five.standing(), &four.standing()), "it is not fenced yet");
    five.hears(&four);
    one.hears(&four);
    assert!(!one.1.resume(&one.standing(), &four.standing()), "it was lost");
    assert!(five.1.resume(&five.standing(), &four.standing()));
    assert_matches!(five.1.step(OLD), Some(Step::Forming(plan, _)) if plan.successor == NEW);
}

#[test]
fn the_next_take_over_fences_the_successor_of_an_aborted_one() {
    let (mut four, five) = aborted_too_late();
    let next = Survey { own: five.standing(), ..survey(&[5, 6], |_| ()) }.plan().unwrap().0;
    let mut five = Node::decided(5, Plan { successor: ClusterId(9), ..next });
    five.hears(&four);
    four.hears(&five);
    assert_eq!(
        (five.standing().fence, four.standing().fence.map(|fence| fence.successor)),
        (None, Some(ClusterId(9)))
    );
}

#[test]
fn two_successors_of_one_cluster_are_rivals_after_further_take_overs() {
    let successor = |cluster, earlier: [ClusterId; 2]| {
        let replaced = earlier.map(|cluster| Replaced { cluster, ..Replaced::default() }).into();
        Standing { cluster, replaced, is_serving: true, ..Standing::default() }
    };
    assert!(
        successor(ClusterId(1), [OLD, ClusterId(2)])
            .is_rival_of(&successor(ClusterId(3), [OLD, ClusterId(4)]))
    );
    assert!(
        !successor(ClusterId(1), [ClusterId(5), ClusterId(2)])
            .is_rival_of(&successor(ClusterId(3), [OLD, ClusterId(4)]))
    );
}
