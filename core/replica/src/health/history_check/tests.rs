//! The golden scripts in `26-lost-writes` test whole clusters.

use super::*;

/// A node that has committed entries of these terms. All leaders have chosen `nonce`.
fn committed(terms: &[u64], nonce: u64) -> Testimony {
    let previous = [0].iter().chain(terms);
    let starts = (1..).zip(previous.zip(terms)).filter(|(_, (previous, term))| previous != term);
    let last = terms.last().copied().unwrap_or_default();
    Testimony {
        cluster: Incarnation(1),
        term: Term(last),
        commit: EntryId::new(last, terms.len() as u64),
        leaderships: starts
            .map(|(first, (old, new))| leadership(*new, first, *old, nonce))
            .collect(),
        current: None,
        has_quorum: false,
        is_question: false,
    }
}

fn leadership(term: u64, first: u64, previous_term: u64, nonce: u64) -> Leadership {
    Leadership { term: Term(term), first: Index(first), previous_term: Term(previous_term), nonce }
}

/// Every log of up to 5 entries with terms up to 4.
fn logs() -> Vec<Vec<u64>> {
    let mut logs = vec![Vec::new()];
    for position in 0.. {
        let Some(log) = logs.get(position).cloned().filter(|log: &Vec<u64>| log.len() < 5) else {
            break;
        };
        logs.extend((*log.last().unwrap_or(&1)..=4).map(|term| [&log[..], &[term]].concat()));
    }
    logs
}

#[test]
fn histories_have_forked_unless_one_is_a_prefix_of_the_other() {
    let logs = logs();
    for (a, b) in logs.iter().flat_map(|a| logs.iter().map(move |b| (a, b))) {
        let is_prefix = a.starts_with(b) || b.starts_with(a);
        assert_eq!(committed(a, 0).has_forked_from(&committed(b, 0)), !is_prefix, "{a:?} {b:?}");
    }
}

#[test]
fn equal_terms_and_indexes_of_other_leaders_are_a_fork() {
    assert!(committed(&[1, 2], 7).has_forked_from(&committed(&[1, 2], 8)));
}

#[test]
fn incomplete_list_never_invents_a_fork() {
    let log = [1, 1, 3, 4, 4];
    let keep = |length: usize, mask: u32| {
        let mut testimony = committed(&log[..length], 0);
        testimony.leaderships.retain(|known| mask >> known.term.0 & 1 == 1);
        testimony
    };
    let all = Vec::from_iter((0..=5).flat_map(|length| (0..32).map(move |it| keep(length, it))));
    for (a, b) in all.iter().flat_map(|a| all.iter().map(move |b| (a, b))) {
        assert!(!a.has_forked_from(b), "{a:?} {b:?}");
    }
}

#[test]
fn leader_misses_committed_entries_unless_its_log_has_them_or_its_term_is_over() {
    let witness = committed(&[1, 1, 3], 0);
    for (current, is_missed) in [
        (leadership(4, 4, 3, 0), false),
        (leadership(4, 9, 3, 0), false),
        (leadership(3, 3, 1, 0), false),
        (leadership(2, 2, 1, 0), false),
        (leadership(4, 3, 1, 0), true),
        (leadership(4, 3, 3, 0), true),
        (leadership(4, 9, 2, 0), true),
        (leadership(3, 3, 1, 7), true),
    ] {
        let leader = Testimony { current: Some(current), ..committed(&[1], 0) };
        assert_eq!(witness.is_missed_by(&leader), is_missed, "{current:?}");
    }
}

#[test]
fn list_keeps_the_latest_leaderships_and_is_stored_only_after_a_change() {
    let of_term = |term| leadership(term, term, term - 1, 0);
    let last = LEADERSHIPS_MAX as u64 + 1;
    let mut witness = Witness::new(0, &Vec::from_iter((1..last).map(of_term)));
    for (term, is_changed) in [(5, false), (last, true), (last, false), (1, false)] {
        witness.record(of_term(term));
        assert_eq!(witness.take_change(), is_changed, "term {term}");
    }
    assert_eq!(witness.leaderships(), Vec::from_iter((2..=last).map(of_term)));
}

#[test]
fn testimony_with_too_many_leaderships_is_rejected() {
    for (count, is_valid) in [(LEADERSHIPS_MAX as u64, true), (LEADERSHIPS_MAX as u64 + 1, false)] {
        let bytes = postcard::to_vec(&committed(&Vec::from_iter(1..=count), 0)).unwrap();
        assert_eq!(postcard::from_bytes::<Testimony>(&bytes).is_ok(), is_valid);
    }
}
