//! A cluster that is watched, in sentences.

use super::quorum::DIALLED_WITHIN;
use super::trouble::LAG_MAX;
use super::{Live, before};
use crate::simulation::record::Arrow;
use crate::view::layout::NODES_MAX;
use crate::view::scene::{EventKind, Membership, MessageKind, Role};
use raft_core::id::{Index, NodeId};
use raft_core::raft::event::RoleName;
use raft_core::request::{FollowerStatus, Status};
use raft_core::time::Instant;
use std::time::Duration;

/// Elections are counted over so long.
const HOUR_US: u64 = 3_600_000_000;

const ALL_SILENT: &str = "No node is heard from: all are down, or out of reach.";

const DIALLED_AGAIN: &str = "Nobody has watched for a while; the nodes are dialled again.";

impl Live {
    /// How the cluster is, in a few words each: what an operator looks for first.
    pub fn state(&self) -> Vec<String> {
        let (here, quorum) = (self.here(), self.quorum());
        if quorum.voters == 0 {
            return Vec::new();
        }
        let is_wiped = self.nodes.keys().any(|id| self.is_wiped(*id, here));
        let counts = if is_wiped { "can vote" } else { "heard from" };
        let how = if quorum.holds && self.has_outage() { "cannot write" } else { "quorum" };
        let mut state = vec![format!("{how}: {} of {} {counts}", quorum.heard, quorum.voters)];
        match self.beyond(here) {
            0 => {}
            1 => state.push(format!("1 more is not shown: there is room for {NODES_MAX}")),
            more => state.push(format!("{more} more are not shown: there is room for {NODES_MAX}")),
        }
        let leaders = self.nodes.iter().filter_map(|(id, node)| {
            let spell = node.spell_at(here);
            (spell.role == Role::Leader).then_some((spell.term, *id, spell.from))
        });
        state.push(match leaders.max() {
            Some((term, id, from)) => {
                format!("leader {id} of term {term}, seen for {}", time(from, here))
            }
            None => match self.led_unheard(here) {
                Some((id, term)) => format!("leader {id} of term {term}"),
                None => "no leader".to_owned(),
            },
        });
        let lost = |happening: &&std::rc::Rc<crate::view::scene::RunEvent>| {
            happening.turn == EventKind::Elected
                && happening.at <= here
                && here.0 - happening.at.0 < HOUR_US
        };
        let elections = self.events.iter().filter(lost).count();
        let watched = time(Instant(0), Instant(here.0.min(HOUR_US)));
        state.push(match elections {
            0 => format!("no election seen in {watched}"),
            1 => format!("1 election seen in {watched}"),
            many => format!("{many} elections seen in {watched}"),
        });
        // Messages are samples anyway.
        let gaps = self.events.iter().filter(|told| told.turn == EventKind::Gap && told.at <= here);
        match gaps.count() {
            0 => {}
            1 => state.push("1 gap in what was seen".to_owned()),
            gaps => state.push(format!("{gaps} gaps in what was seen")),
        }
        state
    }

    /// What a visitor sees, in one or two sentences.
    pub fn sentence(&self) -> String {
        let here = self.here();
        let Some(id) = self.outsider(here) else { return self.how_it_is() };
        let way_out = format!(
            "This is the page of node {id}, which is not a member: members take no new connection from it. Open \
             that of a member."
        );
        match self.quorum().holds {
            true if self.members_heard(here).all(|is_heard| is_heard) => self.how_it_is(),
            true => format!("{} {way_out}", self.how_it_is()),
            false => way_out,
        }
    }

    fn how_it_is(&self) -> String {
        let (here, quorum) = (self.here(), self.quorum());
        if quorum.voters == 0 {
            return self.why_unknown(here);
        }
        let is_led = self.nodes.values().any(|node| node.spell_at(here).role == Role::Leader);
        let is_awaited = self.nodes.values().any(|node| node.is_silent(here));
        if !is_led && is_awaited && self.was_away(here, DIALLED_WITHIN) {
            return DIALLED_AGAIN.to_owned();
        }
        if self.nodes.values().all(|node| node.is_silent(here)) {
            return ALL_SILENT.to_owned();
        }
        let mut wiped = self.nodes.keys().filter(|id| !quorum.holds && self.is_wiped(**id, here));
        if let Some(id) = wiped.next() {
            let others = wiped.fold(String::new(), |all, id| format!("{all} So does node {id}."));
            return format!(
                "Quorum lost: node {id} answers without its data, and has no vote.{others} The nodes’ own messages say \
                 what to do."
            );
        }
        if !quorum.holds {
            let more = match (quorum.voters / 2 + 1).saturating_sub(quorum.heard) {
                0 | 1 => "one more answers".to_owned(),
                more => format!("{more} more answer"),
            };
            // A follower's removal is not in its own log, and the members do not answer its page.
            let is_alone = self.nodes.values().filter(|node| !node.seen.is_empty()).count() == 1;
            let or =
                if is_alone { " Or this node was removed: open the page of another." } else { "" };
            return format!(
                "Quorum lost: only {} of {} voters are heard from. Nothing can be written until {more}: start \
                 stopped nodes with their data directories, and nothing on disk is lost.{or}",
                quorum.heard, quorum.voters
            );
        }
        self.trouble().unwrap_or_else(|| self.who_leads())
    }

    /// Who leads or stands, while nothing is known that would keep the cluster from working.
    fn who_leads(&self) -> String {
        let (here, but) = (self.here(), self.who_is_silent(true));
        let spells = self.nodes.iter().map(|(id, node)| (*id, *node.spell_at(here)));
        let role = |role| {
            let of = spells.clone().filter(move |(_, spell)| spell.role == role);
            of.max_by_key(|(_, spell)| spell.term)
        };
        // One whose disk hangs stands for ever, and nobody hears of it.
        let is_news = |from: Instant| role(Role::Leader).is_none() || here - from < LAG_MAX;
        if let Some((id, spell)) = role(Role::Candidate).filter(|(_, it)| is_news(it.from)) {
            return format!("Node {id} stands for election in term {}.{but}", spell.term);
        }
        let Some((id, spell)) = role(Role::Leader) else {
            return match (self.led_unheard(here), role(Role::PreCandidate)) {
                (Some((id, term)), _) => {
                    format!("Node {id} leads term {term}, as others say.{but}")
                }
                (None, Some((id, _))) => {
                    format!("Nobody leads. Node {id} asks whether it would win an election.{but}")
                }
                (None, None) => {
                    format!("Nobody leads: an election begins when a timeout passes.{but}")
                }
            };
        };
        format!("Node {id} leads term {}.{}{but}", spell.term, self.lag(id))
    }

    /// Who is not heard from, in sentences that follow another. If the rest `goes_on`, that is said
    /// too.
    pub(super) fn who_is_silent(&self, goes_on: bool) -> String {
        let (here, quorum) = (self.here(), self.quorum());
        // Those that are gone, and those that only this page does not hear.
        let is_silent = |id: NodeId, at: Instant, is_gone: bool| {
            let spell = self.nodes[&id].spell_at(at);
            (spell.role == Role::Unreachable && spell.from <= at)
                && (self.answers(id, at) == Some(false)) == is_gone
        };
        // One that has just come, or come back, may not have been dialled yet.
        let dialled = before(here, DIALLED_WITHIN);
        let silent = |is_gone: bool| {
            let silent = self.shown(here).into_iter().filter(|id| {
                self.standing(*id, here) == Membership::Voter
                    && is_silent(*id, here, is_gone)
                    && (is_gone || dialled.0 > 0 && is_silent(*id, dialled, false))
            });
            silent.map(|id| id.to_string()).collect::<Vec<String>>()
        };
        let mut but = match &*silent(true) {
            [] => String::new(),
            // Of another it is not known yet.
            many if !goes_on || quorum.heard <= quorum.voters / 2 => {
                format!(" Not heard from: node {}.", many.join(", node "))
            }
            [one] => {
                format!(" Node {one} is not heard from; the others are a majority without it.")
            }
            many => format!(
                " Nodes {} are not heard from; the others are a majority without them.",
                many.join(" and ")
            ),
        };
        if let Some(id) = self.just_silent(here) {
            but += &format!(" Node {id} has just fallen silent.");
        }
        if let unheard @ [_, ..] = &*silent(false) {
            let who = if self.is_recording { "The recorder did" } else { "This page does" };
            but += &format!(" {who} not reach node {}.", unheard.join(" or node "));
        }
        let is_gone_learner = |id: &&NodeId| {
            self.standing(**id, here) == Membership::Learner && is_silent(**id, dialled, true)
        };
        if let Some(id) =
            self.nodes.keys().filter(is_gone_learner).find(|id| is_silent(**id, here, true))
        {
            but += &format!(" Learner {id} is not heard from.");
        }
        but
    }

    /// How far the followers are behind their leader, in a sentence.
    fn lag(&self, leader: NodeId) -> String {
        let (here, node) = (self.here(), &self.nodes[&leader]);
        let Some(seen) = node.at(here) else { return String::new() };
        // Under load each lacks some at any moment, and the sentence would never stand still.
        let due = node.at(before(here, LAG_MAX)).unwrap_or(seen).commit;
        // What each has; nothing if that is not known.
        let has = |follower: &FollowerStatus| {
            let heard = self.nodes.get(&follower.node).filter(|node| !node.is_silent(here));
            let has = match heard.and_then(|node| node.at(here)) {
                // It was wiped, and its leader has not found out.
                Some(own) if own.cluster != seen.cluster || own.last == Index(0) => {
                    Some(own.commit)
                }
                // A new leader knows nothing of its followers yet; what one has on disk and knows
                // to be committed, it has.
                Some(own) => Some(follower.match_index.max(own.commit.min(own.durable))),
                None if self.answers(follower.node, here) != Some(true) => return None,
                None => Some(follower.match_index).filter(|known| known.0 > 0),
            };
            Some((has, follower.node))
        };
        match seen.followers.iter().filter_map(has).min() {
            Some((Some(has), id)) if has < due.min(seen.commit) => match seen.commit.0 - has.0 {
                1 => format!(" Node {id} lacks 1 committed entry."),
                lag => format!(" Node {id} lacks {lag} committed entries."),
            },
            Some((Some(_), _)) if self.just_silent(here).is_none() => {
                " Its followers keep up.".to_owned()
            }
            _ => String::new(),
        }
    }

    /// Why nothing can be said of the cluster at a moment.
    fn why_unknown(&self, at: Instant) -> String {
        let words = if self.is_forgotten(at) {
            "How the nodes were so long ago is not kept, but for their roles on the timeline."
        } else if self.was_away(at, Duration::ZERO) && !self.follows() {
            "Nobody was watching then."
        } else if self.best(at).is_none() {
            "No node of the cluster has answered yet."
        } else if self.was_away(at, DIALLED_WITHIN) {
            DIALLED_AGAIN
        } else {
            ALL_SILENT
        };
        words.to_owned()
    }
}

/// A message, in a line.
pub(super) fn message(arrow: &Arrow) -> String {
    let answer = match arrow.answer {
        Some(true) => ", answered yes",
        Some(false) => ", answered no",
        None => "",
    };
    let kind = match (arrow.kind, arrow.answer) {
        // Nodes do not show which of the two they answer.
        (MessageKind::Vote, Some(_)) => "vote or pre-vote",
        (kind, _) => kind.word(),
    };
    format!("node {} to node {}: {kind}{answer}", arrow.from, arrow.to)
}

/// How a node is, for whoever sees it for the first time.
pub(super) fn status(status: &Status) -> String {
    let Status { role, term, leader, last_index, .. } = status;
    let who = match (role, leader) {
        (RoleName::Leader, _) => format!("leads term {term}"),
        (_, Some(leader)) => format!("follows leader {leader} of term {term}"),
        (_, None) => format!("knows no leader in term {term}"),
    };
    format!("it {who}, its log goes to entry {last_index}")
}

/// A stretch of time, as coarse as one reads it.
pub(super) fn time(from: Instant, until: Instant) -> String {
    match until.0.saturating_sub(from.0) / 1_000_000 {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}
