//! Links and traces. A link is outside input: it is either rejected or playable.

use crate::simulation::support::{Rng, played, position};
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::time::Instant;
use raft_kv_sim::scenario::Scenario;
use raft_kv_sim::{Command, Options, Property};
use raft_kv_testbed::sweep;
use raft_web::simulation::branches::Branches;
use raft_web::simulation::link::{self, Link, STEPS_MAX};
use raft_web::simulation::recipe::Recipe;
use raft_web::simulation::run::Run;
use raft_web::simulation::selection::{Group, Selection};
use raft_web::simulation::trace;
use std::time::Duration;

/// Valid links with many different commands, as a corpus to mutate.
const CORPUS: [&str; 4] = [
    "v1.seed=42.nodes=3.do=2000000-pause-1~2100000-resume-1~2200000-slowdisk-2-900000\
     ~2300000-full-2~2400000-room-2~2500000-clock-3-4000000~2600000-fire-3~2700000-snapshot-1\
     ~2800000-transfer-2~3000000-restart-4~3000000-add-4~4000000-promote-4~5000000-remove-1\
     ~5500000-replace-2-5~6000000-failsync-3~6500000-mend-2",
    "v1.seed=7.nodes=5.do=1000000-cut-1-2~1000000-slow-2-3-700000~1000000-lossy-3-4-500000\
     ~2000000-split-1-2~4000000-healall~5000000-heal-1-2~5000000-lose-300000~6000000-lose\
     ~7000000-wipe-3~7500000-restart-3~8000000-crash-1~8100000-restartall~8200000-resumeall\
     ~8300000-transfer",
    "v1.seed=1.nodes=3.do=4000000-hold-9~4000000-drop-10~4000000-delay-11-600000\
     ~4000000-double-12~4000000-deliver-13~9000000-release-9~9000000-learn-5~9000000-drop-40\
     ~9000000-double-41",
    "v1.seed=3.nodes=1.do=1000-set-k-1~2000-create-k-2~3000-swap-k-1-3~4000-delete-k\
     ~5000-get-k.at=40-0000000000000000.clock=9000000.select=node-1.span=9000000",
];

fn reformat(link: &str) -> String {
    Link::parse(link).unwrap().to_string()
}

#[test]
fn valid_links_round_trip() {
    assert_eq!(CORPUS.map(reformat), CORPUS);
}

#[test]
fn escaped_tildes_and_trailing_punctuation_are_accepted() {
    let link = "v1.seed=2.nodes=5.do=1-crash-1~2-restart-1";
    for mangled in [link.replace('~', "%7E"), link.replace('~', "%7e"), format!("#{link}).")] {
        assert_eq!(reformat(&mangled), link);
    }
}

#[test]
fn selections_round_trip() {
    let (a, b) = (NodeId(1), NodeId(3));
    for selection in [
        Selection::Node(a),
        Selection::Entry(Index(1)),
        Selection::Message(70),
        Selection::Link(a, b),
        Selection::Group(Group::of([a, b])),
        Selection::Group(Group::default()),
    ] {
        let link = Link { selection: Some(selection), ..Link::new(Recipe::default()) };
        assert_eq!(Link::parse(&link.to_string()), Ok(link));
    }
}

#[test]
fn extra_fields_must_be_declared() {
    let text = Link::new(Recipe::default()).with_extra("panel", "logs").to_string();
    assert_eq!(Link::parse_with_extras(&text, &["panel"]).unwrap().extra("panel"), Some("logs"));
    assert!(Link::parse(&text).unwrap_err().contains("panel=logs"));
}

#[test]
fn link_restores_a_rewound_position_and_its_future() {
    let mut shared = played("v1.seed=7.nodes=3", 20);
    shared.seek_time(Instant(7_654_321));
    let (branches, warning) = Link::parse(&Link::to_run(&shared).to_string()).unwrap().restore();
    assert_eq!((position(branches.run()), warning), (position(&shared), None));
    assert_eq!(branches.run().record().steps(), shared.record().steps());
}

#[test]
fn link_from_another_simulator_opens_with_a_warning() {
    let warning = |text: &str| Link::parse(text).unwrap().restore().1;
    let start = Link::to_start(&Branches::new(Recipe::default()));
    assert_eq!((start.build, warning(&start.to_string())), (Some(link::build()), None));
    assert!(warning(&format!("v1.build={:x}", !link::build())).unwrap().contains("may differ"));
    assert!(warning("v1.at=5-0").unwrap().contains("may differ"));
    assert!(warning("v1.branches=0-2").unwrap().contains("other branches"));
}

#[test]
fn invalid_fields_are_named_in_the_error() {
    let (far_moment, far_end) =
        (format!("at={}-0", STEPS_MAX + 1), format!("end={}", STEPS_MAX + 1));
    for field in
        ["at=", "at=5", "at=5-xyz", "at=-5-0", "select=moon-1", "build=xyz", &far_moment, &far_end]
    {
        let error = Link::parse(&format!("v1.at=5-0.{field}")).expect_err(field);
        assert!(error.contains(field), "{error}");
    }
    assert!(Link::parse("v2.at=5-0").is_err());
}

#[test]
fn trace_links_to_its_run_only_if_that_is_reproducible() {
    let run = played("v1.seed=7.nodes=3.do=5000000-crashleader", 10);
    let (text, is_complete) = trace::write(run.recipe(), run.steps());
    assert!(is_complete);
    let (branches, _) = trace::link(&text).unwrap().restore();
    assert_eq!(branches.run().sim().trace_hash(), run.sim().trace_hash());
    assert_eq!(trace::link(&text.replace("seed=7", "seed=8")), None);
    assert_eq!(trace::link(text.lines().next().unwrap()), None);
}

#[test]
fn link_to_a_failed_test_run_opens_at_the_failure() {
    // No cluster recovers while each fsync takes an hour.
    let mut options = Options::swarm(11);
    options.faults.as_mut().expect("a swarm has faults").recovery_timeout = Duration::from_secs(5);
    let mut scenario = Scenario::from_options(options);
    let end = scenario.commands.iter().find(|(_, command)| *command == Command::EndFaults);
    let end = end.expect("faults end").0;
    scenario.commands.retain(|(at, _)| *at <= end);
    for node in (1..=scenario.options.nodes).map(NodeId) {
        let sync = Some(Duration::from_secs(3_600));
        scenario.commands.push((end, Command::SlowDisk { node, sync }));
    }
    let link = Link::parse(&scenario.link()).unwrap();
    let (branches, warning) = link.restore();
    assert_eq!((warning, branches.run().next_at()), (None, None));
    assert_eq!(branches.run().sim().violation().unwrap().property, Property::Liveness);
    assert_eq!(link.extra("span"), Some("5000000"));
    // The link to a passing run has no moment.
    assert_eq!(Link::parse(&Scenario::from_seed(1).link()).unwrap().moment, None);
}

#[test]
fn mutated_links_are_rejected_or_playable() {
    /// Enough steps to issue the commands of the corpus.
    const STEPS: u64 = 400;

    let (links, mut rng, mut accepted) = (sweep::size(300, 3_000), Rng(1), 0);
    for _ in 0..links {
        match Link::parse(&mutated_link(&mut rng)) {
            Ok(link) => {
                assert_eq!(Link::parse(&link.to_string()).as_ref(), Ok(&link), "{link}");
                let mut run = Run::new(link.recipe.clone());
                run.seek(STEPS);
                assert_eq!(run.sim().violation(), None, "{link}");
                accepted += 1;
            }
            Err(error) => assert!(error.ends_with('.') && error.len() < 300, "{error}"),
        }
    }
    assert!((links / 10..links).contains(&accepted), "{accepted} of {links} links were accepted");
}

/// A link from the corpus with up to 3 mutations.
fn mutated_link(rng: &mut Rng) -> String {
    let mut parts: Vec<String> = rng.choose(&CORPUS).split('~').map(str::to_owned).collect();
    for _ in 0..=rng.below(3) {
        let index = rng.index(parts.len());
        // Mutating the first part usually invalidates the link, so do it less often.
        if index > 0 || rng.below(4) == 0 {
            parts[index] = mutate(rng, &parts[index]);
        }
    }
    parts.join("~")
}

/// Replaces a character, the command, its last argument or a node in `TIME-COMMAND`.
fn mutate(rng: &mut Rng, part: &str) -> String {
    match rng.below(4) {
        0 => {
            let (index, byte) = (rng.index(part.len()), rng.choose(b"0123456789-~.=!az"));
            format!("{}{}{}", &part[..index], char::from(byte), &part[index + 1..])
        }
        1 => {
            let donors: Vec<&str> = rng.choose(&CORPUS).split('~').collect();
            let (_, command) = rng.choose(&donors).split_once('-').unwrap();
            format!("{}-{command}", part.split('-').next().unwrap())
        }
        2 => {
            let (front, _) = part.rsplit_once('-').unwrap_or((part, ""));
            format!("{front}-{}", rng.choose(&[0, 1, 9, 16, 17, u64::MAX]))
        }
        _ => part.replace("-1", &format!("-{}", 1 + rng.below(9))),
    }
}
