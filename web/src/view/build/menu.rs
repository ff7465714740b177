//! What can be done with what is picked, and with the cluster as it is.

use super::HUNG;
use crate::simulation::run::Run;
use crate::simulation::selection::Group;
use crate::simulation::selection::Selection;
use crate::simulation::session::format_commands;
use crate::view::scene::menu::{Item, Menu};
use crate::view::scene::{Link, Membership, Message, Node, Role, Scene};
use raft_core::id::NodeId;
use raft_core::raft::membership::Goal;
use raft_sim::options::PLAYGROUND_NODES_MAX;
use raft_sim::{Command, MessageAction};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Duration;

/// A clock that is right, in millionths.
const TRUE_PPM: u32 = 1_000_000;

/// A clock that is fast, in millionths: enough to see it at once.
const FAST_PPM: u32 = 4_000_000;

/// A clock that is slow, in millionths: a lease lasts long after others have elected a new leader.
const SLOW_PPM: u32 = 100_000;

/// What all links lose, in percent, level by level: little, much, and more than gets through.
const LOSS_PERCENT: [u32; 3] = [10, 30, 60];

/// How much longer all messages take, in usual ways, level by level.
const DELAY_FLIGHTS: [u32; 3] = [1, 4, 9];

/// What a lossy link loses, in millionths.
const LOSS_PPM: u32 = 500_000;

/// Why something cannot be done.
const NO_LEADER: &str = "That takes a leader, and there is none";

/// What can be done with what is picked; nothing if it is not there any more.
pub(super) fn picked(run: &Run, scene: &Scene, picked: Option<Selection>) -> Menu {
    let flight =
        Duration::from_micros(crate::simulation::playback::typical_latency_us(run).max(10));
    let mut menu = match picked {
        Some(Selection::Node(id)) => {
            scene.node(id).map(|node| of_node(run, scene, node, flight)).unwrap_or_default()
        }
        Some(Selection::Group(group)) => of_group(scene, group),
        Some(Selection::Link(a, b)) => {
            let link = scene.links.iter().find(|link| link.pair == (a, b));
            link.map(|link| of_link(link, flight)).unwrap_or_default()
        }
        Some(Selection::Message(id)) => {
            let message = scene.messages.iter().find(|message| message.id == id);
            message.map(|message| of_message(message, flight)).unwrap_or_default()
        }
        Some(Selection::Entry(_)) | None => Menu::default(),
    };
    if !menu.items.is_empty() {
        let means = "Back to what can be done with the cluster";
        menu.add("Done", means, Vec::new()).act = "done".to_owned();
        // Where a finger finds it at once.
        menu.items.rotate_right(1);
    }
    menu
}

/// What can be done with the cluster.
pub(super) fn tries(run: &Run, scene: &Scene) -> Menu {
    let leader = scene.leader().map(|leader| leader.id);
    let others = scene.nodes.len() > 1;
    let mut menu = Menu::of("Try");
    let crash = leader.map(Command::Crash).into_iter().collect();
    let means = "Its power fails; the others elect another";
    menu.named("crash-leader", "Crash the leader", means, crash).key = "L";
    let cut = leader.filter(|_| others).map(|leader| Command::Split([leader].into()));
    let means = "All its links are cut; the others elect another beside it";
    menu.named("cut-leader", "Cut the leader off", means, cut.into_iter().collect());
    let splits = scene.voters().count() > 2 && scene.sides.is_empty();
    let split = if splits { vec![Command::Split(minority(scene))] } else { Vec::new() };
    menu.named("split", "Split in two", "The leader stays on the smaller side", split);
    let means = "Pick several nodes: here, or with a loop drawn round them";
    let groups = menu.add("Groups", means, Vec::new());
    groups.act = format!("group:{}", Group::of(minority(scene)));
    (groups.key, groups.enabled) = ("G", others);
    add_all_links(&mut menu, run);
    let spare =
        run.sim().nodes().find(|node| !node.has_started() && node.id().0 <= PLAYGROUND_NODES_MAX);
    let spare = spare.map(|node| node.id());
    if let Some(node) = spare {
        let means = "A new node that nobody knows yet: add it, or put it in the place of another";
        menu.add(&format!("Start node {node}"), means, vec![Command::Restart(node)]);
    }
    if let Some(node) = spare.filter(|_| leader.is_some()) {
        let commands = vec![Command::Restart(node), Command::Add { node, goal: Goal::Vote }];
        let means = "A new node starts, fills up as a learner, and gets a vote";
        menu.named("add-node", &format!("Add node {node}"), means, commands);
    }
    let repair = if scene.is_damaged() { repair(scene) } else { Vec::new() };
    let means = "Every link, disk and clock is well again, and every node runs";
    menu.named("repair", "Repair all", means, repair).key = "H";
    menu
}

/// Loss and delay of all links alike: each time the next level, and then none again.
fn add_all_links(menu: &mut Menu, run: &Run) {
    let (later, loss_ppm) = run.sim().network_degradation();
    let flight =
        Duration::from_micros(crate::simulation::playback::typical_latency_us(run).max(10));
    let loss = LOSS_PERCENT.map(|percent| percent * 10_000).into_iter().find(|ppm| *ppm > loss_ppm);
    let delay = DELAY_FLIGHTS.map(|times| flight * times).into_iter().find(|delay| *delay > later);
    let words = |name: &str, now: u64, unit: &str| match now {
        0 => name.to_owned(),
        now => format!("{name} {now} {unit}"),
    };
    let loss_words = words("Loss", u64::from(loss_ppm.div_ceil(10_000)), "%");
    let delay_words = words("Delay", later.as_millis() as u64, "ms");
    let means = "All links lose messages: more each time, then none";
    let lose = menu.add(&loss_words, means, vec![Command::Lose(loss)]);
    (lose.key, lose.on) = ("O", loss_ppm > 0);
    let means = "All messages take longer: more each time, then as usual";
    let slow = menu.add(&delay_words, means, vec![Command::Slow(delay.unwrap_or_default())]);
    (slow.key, slow.on) = ("Y", !later.is_zero());
}

impl Menu {
    fn of(title: impl Into<String>) -> Self {
        Self { title: title.into(), items: Vec::new() }
    }

    /// One more thing that can be done: in a word or two, what will come of it, and the commands
    /// for it.
    fn add(&mut self, words: &str, means: &'static str, commands: Vec<Command>) -> &mut Item {
        let (act, words) = (format!("do:{}", format_commands(&commands)), words.to_owned());
        let item = Item { act, commands, words, means, key: "", on: false, enabled: true };
        self.items.push_mut(item)
    }

    /// The same, under a name that stays while the commands change. Without commands it makes no
    /// sense now.
    fn named(
        &mut self,
        act: &str,
        words: &str,
        means: &'static str,
        commands: Vec<Command>,
    ) -> &mut Item {
        let item = self.add(words, means, commands);
        (item.act, item.enabled) = (act.to_owned(), !item.commands.is_empty());
        item
    }

    /// Something that is so or not, and the command for each.
    fn switch(
        &mut self,
        on: bool,
        words: &str,
        means: &'static str,
        [to_on, to_off]: [Command; 2],
    ) -> &mut Item {
        let item = self.add(words, means, vec![if on { to_off } else { to_on }]);
        item.on = on;
        item
    }
}

fn of_node(run: &Run, scene: &Scene, node: &Node, flight: Duration) -> Menu {
    let (id, up) = (node.id, node.role != Role::Down);
    let mut menu = Menu::of(format!("Node {id}"));
    if !up {
        let means = "It starts from its disk and catches up";
        menu.add("Restart", means, vec![Command::Restart(id)]).key = "K";
    } else {
        let means = "Its power fails: memory goes, what is on its disk stays";
        menu.add("Crash", means, vec![Command::Crash(id)]).key = "K";
        let means = "It stands still, as in a long pause: messages pile up, time goes on";
        let freeze = [Command::Pause(id), Command::Resume(id)];
        menu.switch(node.machine.frozen, "Freeze", means, freeze).key = "Z";
    }
    add_cut_off(&mut menu, scene, Group::of([id]));
    let group = menu.add("Group", "Pick others with it", Vec::new());
    group.act = format!("group:{id}");
    (group.key, group.enabled) = ("G", scene.nodes.len() > 1);
    if up || scene.asks_first == Some(id) {
        add_client(&mut menu, scene, id);
    }
    if up {
        add_while_up(&mut menu, scene, node, flight);
        add_snapshot(&mut menu, run, id);
    }
    let may_wipe = run.sim().may_wipe(id);
    let means = if may_wipe {
        "Its disk is emptied: it comes back as a new life, without a vote until it has refilled"
    } else {
        "Not now: a majority must keep its data, and no change of members be under way"
    };
    menu.add("Wipe disk", means, vec![Command::Wipe(id)]).enabled = may_wipe;
    add_membership(&mut menu, scene, node);
    menu
}

/// Nodes that are picked together: who is one of them, and what can be done with all of them at
/// once.
fn of_group(scene: &Scene, group: Group) -> Menu {
    let mut menu = Menu::of("Group");
    for node in &scene.nodes {
        let member = menu.add(&node.id.to_string(), "One of them, or not", Vec::new());
        member.act = format!("group:{}", group.toggled(node.id));
        member.on = group.contains(node.id);
    }
    add_cut_off(&mut menu, scene, group);
    let all = |of: fn(NodeId) -> Command, are_up: bool| -> Vec<Command> {
        let nodes = scene.nodes.iter().filter(|node| group.contains(node.id));
        nodes.filter(|node| (node.role != Role::Down) == are_up).map(|node| of(node.id)).collect()
    };
    let (words, means, commands) = match all(Command::Crash, true) {
        none if none.is_empty() => {
            ("Restart", "They start from their disks", all(Command::Restart, false))
        }
        crash => ("Crash", "Their power fails; what is on their disks stays", crash),
    };
    let enabled = !commands.is_empty();
    let crash = menu.add(words, means, commands);
    (crash.key, crash.enabled) = ("K", enabled);
    menu
}

/// All links between these nodes and the others, to be cut or to be healed.
fn add_cut_off(menu: &mut Menu, scene: &Scene, group: Group) {
    let border = || {
        let links = scene.links.iter();
        links.filter(|link| group.contains(link.pair.0) != group.contains(link.pair.1))
    };
    let enabled = border().next().is_some();
    let on = enabled && border().all(|link| link.cut_there && link.cut_back);
    let commands = if on {
        vec![Command::Rejoin(group.nodes().collect())]
    } else {
        vec![Command::Split(group.nodes().collect())]
    };
    let item = menu.add("Cut off", "All links to the others are cut, both ways", commands);
    (item.key, item.on, item.enabled) = ("X", on, enabled);
}

fn add_while_up(menu: &mut Menu, scene: &Scene, node: &Node, flight: Duration) {
    let (id, machine) = (node.id, &node.machine);
    let could_lead = node.standing == Membership::Voter && node.role != Role::Leader;
    let unless = |means| if could_lead { means } else { "That is for a voter that does not lead" };
    let has_ring = node.timer_us.is_some();
    let means = if has_ring {
        unless("Its election timeout ends now (§5.2)")
    } else {
        unless("It has no ring: it will not stand for election")
    };
    let fire = menu.add("Fire timer", means, vec![Command::FireTimer(id)]);
    (fire.key, fire.enabled) = ("T", could_lead && has_ring);
    let means = match scene.leader() {
        Some(_) => unless("The leader brings it up to date and hands over (thesis §3.10)"),
        None => NO_LEADER,
    };
    menu.add("Make leader", means, vec![Command::Transfer(Some(id))]).enabled =
        could_lead && scene.leader().is_some();
    let slow = |sync| Command::SlowDisk { node: id, sync };
    let means = "Every sync takes eight times as long as a message";
    menu.switch(machine.slow_disk, "Slow disk", means, [slow(Some(flight * 8)), slow(None)]);
    let means = "It finishes no sync for a minute, and reports no error";
    menu.switch(machine.hung_disk, "Hang disk", means, [slow(Some(HUNG)), slow(None)]);
    let full = |is_full| Command::FullDisk { node: id, is_full };
    let means = "It has no room for more commands, and refuses them";
    menu.switch(machine.full_disk, "Full disk", means, [full(true), full(false)]);
    let clock = |rate_ppm| Command::SetClock { node: id, rate_ppm };
    let (rate, right) = (machine.clock_ppm, u64::from(TRUE_PPM));
    let (words, next) = match rate.cmp(&right) {
        Ordering::Equal => ("Clock", SLOW_PPM),
        Ordering::Less => ("Slow clock", FAST_PPM),
        Ordering::Greater => ("Fast clock", TRUE_PPM),
    };
    let means = "Its clock, and so its patience: a tenth of the speed, then four times, then right";
    menu.add(words, means, vec![clock(next)]).on = rate != right;
}

fn add_snapshot(menu: &mut Menu, run: &Run, id: NodeId) {
    let replica = run.sim().nodes().find(|node| node.id() == id).and_then(raft_sim::Node::replica);
    let has_news = replica.is_some_and(|it| it.applied_index() > it.raft().snapshot_last().index);
    let means = if has_news {
        "Its state goes to disk, and takes the place of all but the newest entries (§7)"
    } else {
        "It has applied nothing that is not in a snapshot"
    };
    menu.add("Snapshot", means, vec![Command::Snapshot(id)]).enabled = has_news;
}

/// Whether the client asks this node first.
fn add_client(menu: &mut Menu, scene: &Scene, id: NodeId) {
    let on = scene.asks_first == Some(id);
    let means =
        "What you write and read goes to this node first, and elsewhere if it gets no answer";
    let ask = [Command::PreferNode(Some(id)), Command::PreferNode(None)];
    menu.switch(on, "Ask it first", means, ask);
}

/// Changes of the members that a node is about.
fn add_membership(menu: &mut Menu, scene: &Scene, node: &Node) {
    let id = node.id;
    let leads = scene.leader().is_some();
    let mut add = |words: &str, means, command| {
        let means = if leads { means } else { NO_LEADER };
        menu.add(words, means, vec![command]).enabled = leads;
    };
    if node.standing == Membership::Learner {
        let means = "It gets a vote, if it has caught up (thesis §4.2.1)";
        add("Promote", means, Command::Promote(id));
    }
    if node.standing == Membership::Outside {
        let means = "It becomes a learner, and a voter once it has caught up (thesis §4.2.1)";
        add("Add", means, Command::Add { node: id, goal: Goal::Vote });
        let means = "It receives the log, and stays without a vote until you promote it";
        add("Add as learner", means, Command::Add { node: id, goal: Goal::Stay });
    } else if node.standing == Membership::Learner || scene.nodes.len() > 1 {
        let means = "The leader takes it out of the cluster (§6)";
        add("Remove", means, Command::Remove(id));
    }
    let is_new = |node: &&Node| node.standing == Membership::Outside && node.role.is_up();
    let new = scene.nodes.iter().find(is_new).filter(|_| node.standing == Membership::Voter);
    if let Some(by) = new.map(|node| node.id) {
        let means = "The new one learns, and then takes its place in one change (§6)";
        add(&format!("Replace by {by}"), means, Command::Replace { node: id, by });
    }
}

fn of_link(link: &Link, flight: Duration) -> Menu {
    let (a, b) = link.pair;
    let mut menu = Menu::of(format!("Link {a}–{b}"));
    let is_cut = link.cut_there && link.cut_back;
    let turned = if is_cut { heal } else { cut };
    let both =
        menu.add("Cut", "Nothing gets through, either way", vec![turned(a, b), turned(b, a)]);
    (both.key, both.on) = ("X", is_cut);
    let ways = [(a, b, link.cut_there, link.there), (b, a, link.cut_back, link.back)];
    for (from, to, is_cut, _) in ways {
        let commands = [cut(from, to), heal(from, to)];
        let means = "Nothing gets through this way";
        menu.switch(is_cut, &format!("Cut {from}→{to}"), means, commands);
    }
    for (from, to, _, trouble) in ways {
        let slow = |by| Command::SlowLink { from, to, by };
        let slow = [slow(flight * 4), slow(Duration::ZERO)];
        let means = "Messages take five times as long this way";
        menu.switch(trouble.later_ms > 0, &format!("Slow {from}→{to}"), means, slow);
    }
    for (from, to, _, trouble) in ways {
        let lossy = |ppm| Command::LossyLink { from, to, ppm };
        let lossy = [lossy(LOSS_PPM), lossy(0)];
        let means = "Half of the messages are lost this way";
        menu.switch(trouble.loss_percent > 0, &format!("Lossy {from}→{to}"), means, lossy);
    }
    menu
}

fn of_message(message: &Message, flight: Duration) -> Menu {
    let id = message.id;
    let fate = |fate| Command::Message { id, action: fate };
    let mut menu = Menu::of(format!("Message {id}"));
    let means = "It does not arrive; nobody is told";
    menu.add("Drop", means, vec![fate(MessageAction::Drop)]).key = "D";
    let hold = [fate(MessageAction::Hold), fate(MessageAction::Release)];
    menu.switch(message.held, "Hold", "It stays where it is until you let it go", hold).key = "Z";
    menu.add("Delay", "It takes a round trip longer", vec![fate(MessageAction::Delay(flight * 2))]);
    let means = if message.can_double {
        "It arrives once more, a little later"
    } else {
        "That is for messages between nodes"
    };
    let double = menu.add("Duplicate", means, vec![fate(MessageAction::Duplicate)]);
    (double.key, double.enabled) = ("U", message.can_double);
    menu.add("Deliver now", "It arrives at this moment", vec![fate(MessageAction::Deliver)]);
    menu.items.iter_mut().for_each(|item| item.enabled &= !message.lost);
    menu
}

fn heal(from: NodeId, to: NodeId) -> Command {
    Command::Heal { from, to }
}

fn cut(from: NodeId, to: NodeId) -> Command {
    Command::Cut { from, to }
}

/// The most voters that are not a majority, the leader among them: the split from which most is
/// learnt.
fn minority(scene: &Scene) -> BTreeSet<NodeId> {
    let ids: Vec<NodeId> = scene.voters().map(|node| node.id).collect();
    let leader = scene.leader().map(|leader| leader.id);
    let first = ids.iter().position(|id| Some(*id) == leader).unwrap_or_default();
    let size = ids.len().saturating_sub(1) / 2;
    ids.iter().cycle().skip(first).take(size).copied().collect()
}

/// Everything that makes what is broken whole.
fn repair(scene: &Scene) -> Vec<Command> {
    // Each is a line of the story and a step back: none that would do nothing.
    let mut commands = Vec::new();
    if scene.links.iter().any(Link::is_damaged) || scene.everywhere.later_ms > 0 {
        commands.push(Command::HealAll);
    }
    if scene.nodes.iter().any(|node| node.machine.frozen) {
        commands.push(Command::ResumeAll);
    }
    if scene.nodes.iter().any(|node| !node.role.is_up()) {
        commands.push(Command::RestartAll);
    }
    if scene.everywhere.loss_percent > 0 {
        commands.push(Command::Lose(None));
    }
    for node in &scene.nodes {
        let (id, machine) = (node.id, &node.machine);
        if machine.slow_disk || machine.hung_disk {
            commands.push(Command::SlowDisk { node: id, sync: None });
        }
        if machine.full_disk {
            commands.push(Command::FullDisk { node: id, is_full: false });
        }
        if machine.clock_ppm != u64::from(TRUE_PPM) {
            commands.push(Command::SetClock { node: id, rate_ppm: TRUE_PPM });
        }
    }
    let held = scene.messages.iter().filter(|message| message.held);
    commands.extend(
        held.map(|message| Command::Message { id: message.id, action: MessageAction::Release }),
    );
    commands
}
