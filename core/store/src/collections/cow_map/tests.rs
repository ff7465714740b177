//! Compares the map with a `BTreeMap`.

use super::*;
use crate::collections::key::{Key, KeyRef};
use crate::collections::packed_keys::{PACKED_BYTES_MAX, SortedKeys};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::collections::BTreeMap;

/// The sum of the values.
impl Summary<u32> for u64 {
    fn of(value: &u32) -> Self {
        (*value).into()
    }

    fn plus(self, other: Self) -> Self {
        self + other
    }

    fn minus(self, part: Self) -> Self {
        self - part
    }
}

fn assert_dense(node: &Node<u32, u64, Vec<u32>>, is_last: bool) {
    let keys = &node.keys;
    assert!(keys.capacity() <= NODE_CAPACITY && (is_last || node.len() >= NODE_LEN_MIN));
    if let Content::Branch { children, .. } = &node.content {
        for (at, child) in children.iter().enumerate() {
            assert_dense(child, is_last && at == keys.len());
        }
    }
}

#[test]
fn changes_since_a_clone_are_exactly_the_differences() {
    let mut rng = Pcg32::seed_from_u64(2);
    let mut map = CowMap::<u32, u32>::default();
    for writes in [2_000, 0, 1, 10, 100, 5_000, 3] {
        let older = map.clone();
        for _ in 0..writes {
            let key = rng.next_u32() % 3_000;
            match rng.next_u32() % 3 {
                0 => map.remove(&key),
                value => map.insert(key, value),
            };
        }
        let differing = (0..3_000).filter(|key| map.get(key) != older.get(key));
        let expected = differing.map(|key| (key, map.get(&key)));
        assert!(map.changes_since(&older).map(|(key, value)| (*key, value)).eq(expected));
    }
}

#[test]
fn removed_keys_are_freed() {
    let (keys, mut map) = (Vec::from_iter((0..3_000).map(Arc::new)), CowMap::<_, _>::default());
    keys.iter().for_each(|key| _ = map.insert(key.clone(), ()));
    for key in (0..3_000).map(|number| &keys[number * 7 % 3_000]) {
        map.remove(key).unwrap();
        assert_eq!(Arc::count(key), 1, "{key}");
    }
}

#[test]
fn behaves_like_a_btree_map_and_clones_are_isolated() {
    let mut rng = Pcg32::seed_from_u64(1);
    let (mut map, mut model) = (CowMap::<u32, u32, u64>::default(), BTreeMap::new());
    let mut clones = Vec::new();
    // The map grows to three levels, shrinks, and grows again.
    for step in 0..60_000_u32 {
        let key = rng.next_u32() % 5_000;
        let insert_percent = if step / 20_000 == 1 { 2 } else { 80 };
        if rng.next_u32() % 100 < insert_percent {
            assert_eq!(map.insert(key, step), model.insert(key, step));
        } else {
            assert_eq!(map.remove(&key), model.remove(&key));
        }
        let probe = rng.next_u32() % 5_000;
        assert_eq!(map.get(&probe), model.get(&probe));
        let search = |keys: &Vec<u32>, key: &u32| keys.binary_search(key);
        let (places, found) = map.locate_many(&[&probe, &key], search, |_| {});
        assert_eq!(found, [model.get(&probe), model.get(&key), None]);
        assert_eq!(map.locate(&probe).map(|(_, value)| value), model.get(&probe));
        if let Some(known) = model.get_mut(&probe) {
            // Only the first place is right.
            let place = Some(places[step as usize % 3]);
            assert_eq!(
                map.insert_at(place, &probe, |_, _| step),
                Some(std::mem::replace(known, step))
            );
        }
        assert!(map.iter_from(&probe).take(3).eq(model.range(probe..).take(3)));
        assert_eq!(map.iter_after(Some(&probe)).next(), model.range(probe + 1..).next());
        assert_eq!((map.len(), map.last()), (model.len(), model.last_key_value()));
        assert_eq!(map.first_from(&probe), model.range(probe..).next());
        if step % 50 == 0 {
            assert_dense(&map.root, true);
            let sum = model.range(..probe).map(|(_, value)| u64::from(*value)).sum();
            assert_eq!(map.summary_before(Some(&probe)), sum);
            let mut walked = Vec::new();
            let _ = map.walk(
                &key,
                Some(&probe),
                true,
                |_| true,
                |_, value| {
                    walked.push(value);
                    ControlFlow::<()>::Continue(())
                },
            );
            assert!(model.range(key..probe.max(key)).map(|it| it.1).rev().eq(walked));
        }
        if step % 3_000 == 0 {
            clones.push((map.clone(), model.clone()));
        }
    }
    assert!(clones.iter().all(|(map, model)| map.iter().eq(model.iter())));
}

#[test]
fn works_as_a_queue_until_it_is_empty() {
    for count in [1, 31, 32, 33, 993, 2_000] {
        let mut map = CowMap::<_, _>::default();
        (0..count).for_each(|key| assert_eq!(map.insert(key, key), None));
        let mut reversed = map.clone();
        (0..count).for_each(|key| assert_eq!(map.remove(&key), Some(key)));
        (0..count).rev().for_each(|key| assert_eq!(reversed.remove(&key), Some(key)));
        for mut map in [map, reversed] {
            assert_eq!(map.iter().next(), None);
            assert_eq!((map.insert(7, 7), map.len()), (None, 1));
        }
    }
}

/// A key that tends to share a prefix with others, to differ from them only beyond its head or in
/// trailing zeros, and to be near the length from which keys are not packed.
fn tricky_key(rng: &mut Pcg32) -> Vec<u8> {
    let mut below = |bound: usize| rng.next_u32() as usize % bound;
    let prefix_lengths = [0, 1, 7, 8, 9, 30, PACKED_BYTES_MAX - 3, PACKED_BYTES_MAX + 20];
    let mut key = vec![b'/'; prefix_lengths[below(prefix_lengths.len())]];
    for _ in 0..below(4) {
        key.extend(std::iter::repeat_n([0, 1, b'/', 255][below(4)], [1, 1, 9][below(3)]));
    }
    key
}

#[test]
fn packed_keys_behave_like_those_of_a_btree_map() {
    fn owned((key, value): (KeyRef<'_>, &u32)) -> (Vec<u8>, u32) {
        (key.to_vec(), *value)
    }
    let cloned = |(key, value): (&Vec<u8>, &u32)| (key.clone(), *value);

    let mut rng = Pcg32::seed_from_u64(3);
    let mut map = CowMap::<Key, u32, u64, SortedKeys>::default();
    let mut model = BTreeMap::new();
    let mut clones = Vec::new();
    // The map grows to three levels, shrinks, and grows again.
    for step in 0..60_000_u32 {
        let key = tricky_key(&mut rng);
        let insert_percent = if step / 20_000 == 1 { 2 } else { 90 };
        if rng.next_u32() % 100 < insert_percent {
            let previous = map.insert_with(&key, |stored, _| {
                assert_eq!(*stored, *key);
                step
            });
            assert_eq!(previous, model.insert(key, step));
        } else {
            assert_eq!(map.remove(&key), model.remove(&key));
        }
        let probe = tricky_key(&mut rng);
        assert_eq!((map.get(&probe), map.len()), (model.get(&probe), model.len()));
        let following = || model.range(probe.clone()..).map(cloned);
        assert!(map.iter_from(&probe).map(owned).take(3).eq(following().take(3)));
        let next = following().find(|(key, _)| *key != probe);
        assert_eq!(map.iter_after(Some(&probe)).next().map(owned), next);
        if step % 50 == 0 {
            let sum = model.range(..probe.clone()).map(|(_, value)| u64::from(*value)).sum();
            assert_eq!(map.summary_before(Some(&probe)), sum);
        }
        if step % 3_000 == 0 {
            clones.push((map.clone(), model.clone()));
        }
    }
    assert!(clones.iter().any(|(map, _)| map.len() > NODE_CAPACITY * NODE_CAPACITY));
    for (map, model) in &clones {
        assert!(map.iter().map(owned).eq(model.iter().map(cloned)));
    }
}
