//! Names that ACL rules may use although the command table has no row for them.
//!
//! They are the commands, subcommands and categories of Redis 6.0 to 8.8, of the modules that Redis 8 includes, and of
//! Valkey 9. Users from those servers keep their rules, and any other name is still rejected as a typo.
//!
//! Invariant: the lists belong to the feature level [`crate::State::ABSENT_ACL_NAMES`], so a released list never
//! changes. A name that later gets a row must stay valid in rules from that level on.

use super::rule::merge_selector_args;
use crate::table::lookup;

const CATEGORIES: &str = "array bloom cms cuckoo json search tdigest timeseries topk vectorset";

/// Commands, and subcommands of containers that have rows for their other subcommands.
const COMMANDS: &str = "\
    arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop \
    arring arscan arseek arset client|capa client|import-source clusterscan commandlog commandlog|get \
    commandlog|help commandlog|len commandlog|reset host: hotkeys hotkeys|get hotkeys|help hotkeys|reset \
    hotkeys|start hotkeys|stop increx post stralgo trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks \
    vrandmember vrange vrem vsetattr vsim xidmprecord xnack \
    bf.add bf.card bf.debug bf.exists bf.info bf.insert bf.load bf.loadchunk bf.madd bf.mexists bf.reserve \
    bf.scandump cf.add cf.addnx cf.compact cf.count cf.debug cf.del cf.exists cf.info cf.insert cf.insertnx \
    cf.loadchunk cf.mexists cf.reserve cf.scandump cms.incrby cms.info cms.initbydim cms.initbyprob cms.merge \
    cms.query \
    ft._list ft.aggregate ft.aliasadd ft.aliasdel ft.aliasupdate ft.alter ft.config ft.create ft.cursor ft.dictadd \
    ft.dictdel ft.dictdump ft.drop ft.dropindex ft.explain ft.explaincli ft.hybrid ft.info ft.profile ft.search \
    ft.spellcheck ft.sugadd ft.sugdel ft.sugget ft.suglen ft.syndump ft.synupdate ft.tagvals \
    json.arrappend json.arrindex json.arrinsert json.arrlen json.arrpop json.arrtrim json.clear json.debug json.del \
    json.forget json.get json.merge json.mget json.mset json.numincrby json.nummultby json.numpowby json.objkeys \
    json.objlen json.resp json.set json.strappend json.strlen json.toggle json.type \
    tdigest.add tdigest.byrank tdigest.byrevrank tdigest.cdf tdigest.create tdigest.info tdigest.max tdigest.merge \
    tdigest.min tdigest.quantile tdigest.rank tdigest.reset tdigest.revrank tdigest.trimmed_mean topk.add topk.count \
    topk.incrby topk.info topk.list topk.query topk.reserve \
    ts.add ts.alter ts.create ts.createrule ts.decrby ts.del ts.deleterule ts.get ts.incrby ts.info ts.madd ts.mget \
    ts.mrange ts.mrevrange ts.queryindex ts.range ts.revrange";

/// The subcommands of the containers that have a single row. Quorate implements some of them.
const FIRST_ARGS: [(&str, &str); 2] = [
    (
        "cluster",
        "addslots addslotsrange bumpepoch cancelslotmigrations count-failure-reports countkeysinslot delslots \
         delslotsrange failover flushslot flushslots forget getkeysinslot getslotmigrations help info keyslot links \
         meet migrateslots migration myid myshardid nodes replicas replicate reset saveconfig set-config-epoch \
         setslot shards slaves slot-stats slots syncslots",
    ),
    ("module", "help list load loadex unload"),
];

/// A command rule whose name has no row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AbsentRule {
    /// Allows or denies a command that Quorate lacks.
    Command { name: &'static str, permitted: bool },
    /// Allows or denies a category without commands.
    Category { name: &'static str, permitted: bool },
    /// Denies one subcommand of a container that has a single row.
    DeniedFirstArg { command: &'static str, first_arg: &'static str },
}

impl AbsentRule {
    /// Recognises one rule of a selector.
    pub(super) fn parse(rule: &[u8]) -> Option<AbsentRule> {
        let (sign @ (b'+' | b'-'), name) = rule.split_first()? else { return None };
        let permitted = *sign == b'+';
        if let Some(category) = name.strip_prefix(b"@") {
            return find(CATEGORIES, category).map(|name| AbsentRule::Category { name, permitted });
        }
        // Most rules name a command of the table.
        if lookup(name).is_some() {
            return None;
        }
        if let Some(name) = find(COMMANDS, name) {
            return Some(AbsentRule::Command { name, permitted });
        }
        // `+cluster|info` is an ordinary rule for a first argument.
        let bar = memchr::memchr(b'|', name).filter(|_| !permitted)?;
        let (command, first_args) = FIRST_ARGS
            .into_iter()
            .find(|(command, _)| name[..bar].eq_ignore_ascii_case(command.as_bytes()))?;
        Some(AbsentRule::DeniedFirstArg { command, first_arg: find(first_args, &name[bar + 1..])? })
    }
}

/// Returns the first such rule in the arguments of `ACL SETUSER`. It splits them exactly as a user does, because a node
/// below the feature level rejects these commands and no others.
pub(super) fn first_absent_rule(args: &[&[u8]]) -> Option<String> {
    let text = |rule: &[u8]| AbsentRule::parse(rule).map(|_| String::from_utf8_lossy(rule).into_owned());
    merge_selector_args(args).ok()?.iter().find_map(|rule| match rule.as_slice() {
        [b'(', rules @ .., b')'] => rules.split(u8::is_ascii_whitespace).find_map(text),
        rule => text(rule),
    })
}

fn find(names: &'static str, name: &[u8]) -> Option<&'static str> {
    names.split(' ').find(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}

#[cfg(test)]
mod tests {
    use quorate_keyspace::Seed;
    use quorate_resp::Value;

    use super::*;
    use crate::fuzzing::Machine;
    use crate::table::lookup_full_name;
    use crate::{Category, State};

    fn machine(feature_level: u32) -> Machine {
        let mut machine = Machine::new(State::new(Seed([0; 16])));
        machine.feature_level = feature_level;
        machine
    }

    fn set_user(machine: &mut Machine, rules: &[&str]) -> bool {
        !matches!(machine.run(&[&["ACL", "SETUSER", "u"], rules].concat()), Value::Error(_))
    }

    #[test]
    fn no_listed_name_has_a_row() {
        for name in COMMANDS.split(' ') {
            assert!(!name.is_empty() && lookup_full_name(name.as_bytes()).is_none(), "{name:?}");
        }
        assert!(Category::ALL.iter().all(|known| find(CATEGORIES, known.name().as_bytes()).is_none()));
        for (command, _) in FIRST_ARGS {
            assert!(lookup(command.as_bytes()).is_some_and(|row| row.subcommands.is_empty()), "{command}");
        }
    }

    #[test]
    fn rules_for_absent_names_are_kept_and_survive_a_snapshot() {
        let mut machine = machine(State::ABSENT_ACL_NAMES);
        let rules =
            ["+@all", "-VADD", "-@Json", "+client|capa", "-cluster|Reset", "(+json.get", "-module|load)"];
        assert!(set_user(&mut machine, &rules));
        let described = machine.state.users.get(b"u").expect("the user").describe();
        assert_eq!(
            String::from_utf8_lossy(&described),
            "off sanitize-payload resetchannels +@all -vadd -@json +client|capa -cluster|reset \
             (resetchannels -@all +json.get -module|load)"
        );
        let restored = State::decode(machine.state.capture().encode()).expect("a complete snapshot");
        assert_eq!(restored.users, machine.state.users);
    }

    #[test]
    fn typos_are_rejected() {
        let mut machine = machine(State::ABSENT_ACL_NAMES);
        for rule in
            ["-cluster|failovr", "+vad", "-@jsn", "+json.", "-client|cap", "-hotkeys|x", "-get|load", "-"]
        {
            assert!(!set_user(&mut machine, &[rule]), "{rule}");
        }
    }

    #[test]
    fn a_denied_subcommand_is_enforced() {
        for (rules, expected) in [
            ("+@all -cluster|nodes", [false, true]),
            ("+cluster -cluster|nodes", [false, true]),
            ("+cluster|nodes -cluster|nodes", [false, false]),
            ("+@all -cluster|nodes +cluster|nodes", [true, true]),
            ("+@all -cluster|nodes +cluster", [true, true]),
            ("-cluster|nodes +@all", [true, true]),
        ] {
            let mut machine = machine(State::ABSENT_ACL_NAMES);
            assert!(set_user(&mut machine, &[vec!["~*", "&*"], rules.split(' ').collect()].concat()));
            let allowed = ["NODES", "slots"]
                .map(|name| machine.run(&["ACL", "DRYRUN", "u", "CLUSTER", name]).as_str() == Some("OK"));
            assert_eq!(allowed, expected, "{rules}");
            let user = machine.state.users.get(b"u").expect("the user");
            assert!(expected[0] || !user.is_unrestricted(), "{rules}");
        }
    }

    #[test]
    fn below_the_feature_level_the_outcome_is_that_of_an_older_node() {
        let mut machine = machine(State::ABSENT_ACL_NAMES - 1);
        for rules in [&["-cluster|reset"][..], &["-vadd", "reset"], &["(+get\t-@json)"], &["(+get", "+vsim)"]]
        {
            assert!(!set_user(&mut machine, rules), "{rules:?}");
            assert!(machine.state.users.get(b"u").is_none(), "{rules:?}");
        }
        assert!(set_user(&mut machine, &[">a -vadd", "~(-vadd)", "+cluster|reset"]));
    }
}
