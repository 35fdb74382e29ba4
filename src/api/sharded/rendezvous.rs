//! Assignment of resources to groups by rendezvous hashing.
//!
//! Each pair of group and resource has a weight, which is a hash of both names. A resource belongs
//! to the group with the highest weight (Thaler and Ravishankar, "A name-based mapping scheme for
//! rendezvous", 1996). Adding a group only moves resources to that group, and removing a group only
//! moves that group's resources.
//!
//! The weights must be identical on every platform and in every version, because two processes that
//! choose different groups can both hold the same lock. The tests pin them to fixed values.

/// Chooses the node group for `resource` by rendezvous hashing. Returns the index of the group with
/// the highest weight, or zero if there are no groups. Each group is given as the [`hash`] of its
/// name and the name itself.
pub(super) fn choose<'a>(groups: impl Iterator<Item = (u64, &'a str)>, resource: &[u8]) -> usize {
    let resource = hash(resource);
    // Break ties by name, so that the order of the groups never affects the result.
    let weights = groups.map(|(hash, name)| (weight(hash, resource), name)).enumerate();
    weights.max_by_key(|(_, weight)| *weight).map_or(0, |(index, _)| index)
}

/// Returns the 64-bit FNV-1a hash (draft-eastlake-fnv) of a group name or resource name.
pub(super) fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(FNV_OFFSET, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME))
}

/// Returns a group's rendezvous-hashing weight for a resource, given the hashes of their names. The
/// resource belongs to the group with the highest weight.
fn weight(group: u64, resource: u64) -> u64 {
    mix(group ^ resource)
}

/// Applies the SplitMix64 finalizer (Steele, Lea and Flood, 2014), so that every input bit affects
/// every output bit. In plain FNV, the last bytes barely affect the upper bits.
fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    bits ^ (bits >> 31)
}

const FNV_OFFSET: u64 = 0xCBF2_9CE4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01B3;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn chosen<'a>(groups: &[&'a str], resource: &[u8]) -> &'a str {
        let hashed = groups.iter().map(|name| (hash(name.as_bytes()), *name));
        groups[choose(hashed, resource)]
    }

    fn resources() -> impl Iterator<Item = String> {
        (0..20_000).map(|i| format!("orders/{i}"))
    }

    /// The expected groups come from an independent implementation. These values must never change,
    /// because processes of different versions must choose the same group for a resource.
    #[test]
    fn group_assignments_match_pinned_values() {
        for (resource, of_two, of_four) in [
            (&b"orders/1"[..], "a", "a"),
            (b"orders/2", "a", "c"),
            (b"orders/42", "b", "d"),
            (b"leader", "b", "b"),
            (b"a", "b", "d"),
            (b"\0\xff", "b", "b"),
        ] {
            assert_eq!(chosen(&["a", "b"], resource), of_two, "{resource:?}");
            assert_eq!(chosen(&["a", "b", "c", "d"], resource), of_four, "{resource:?}");
        }
    }

    #[test]
    fn group_order_does_not_affect_assignment() {
        let orders = [["a", "b", "c"], ["c", "b", "a"], ["b", "c", "a"]];
        for resource in resources() {
            let [first, rest @ ..] = orders.map(|order| chosen(&order, resource.as_bytes()));
            assert!(rest.iter().all(|other| *other == first), "{resource}");
        }
        // The order must not matter for colliding hashes either.
        assert_eq!(choose([(7, "a"), (7, "b")].into_iter(), b"r"), 1);
        assert_eq!(choose([(7, "b"), (7, "a")].into_iter(), b"r"), 0);
    }

    /// The number of resources in each group must be within five standard deviations of the mean,
    /// even for realistic names that differ in a single character.
    #[test]
    fn resources_are_spread_evenly() {
        for count in [2, 3, 4, 7, 16] {
            let names: Vec<_> = (1..=count).map(|i| format!("group-{i}")).collect();
            let names: Vec<_> = names.iter().map(String::as_str).collect();
            let mut shares: BTreeMap<_, i32> = BTreeMap::new();
            for resource in resources() {
                *shares.entry(chosen(&names, resource.as_bytes())).or_default() += 1;
            }
            let share = 20_000 / count;
            let deviation = (f64::from(share) * (1.0 - 1.0 / f64::from(count))).sqrt();
            assert_eq!(shares.len(), names.len());
            for (name, resources) in shares {
                let off = f64::from((resources - share).abs());
                assert!(off < 5.0 * deviation, "{name} of {count}: {resources}, not {share}");
            }
        }
    }

    #[test]
    fn adding_a_group_only_moves_resources_to_it() {
        let three = ["a", "b", "c"];
        let four = ["a", "b", "c", "d"];
        let mut moved = 0;
        for resource in resources() {
            let before = chosen(&three, resource.as_bytes());
            let after = chosen(&four, resource.as_bytes());
            // This also shows that removing group "d" moves only its own resources.
            assert!(after == before || after == "d", "{resource}: {before} to {after}");
            moved += u32::from(after != before);
        }
        assert!((4_700..5_300).contains(&moved), "{moved} of 20000 moved to one group of four");
    }

    /// The FNV values come from the IETF draft that specifies FNV, the SplitMix64 value is the
    /// first output for seed 0, and the weights come from an independent implementation. These
    /// values must never change, because processes of different versions must choose the same group
    /// for a resource.
    #[test]
    fn hashes_and_weights_match_pinned_values() {
        assert_eq!(hash(b""), 0xCBF2_9CE4_8422_2325);
        assert_eq!(hash(b"a"), 0xAF63_DC4C_8601_EC8C);
        assert_eq!(hash(b"foobar"), 0x8594_4171_F739_67E8);
        assert_eq!(mix(0x9E37_79B9_7F4A_7C15), 0xE220_A839_7B1D_CDAF);
        let every_byte: Vec<u8> = (0..=u8::MAX).collect();
        for (group, resource, expected) in [
            ("a", &b"orders/42"[..], 0x6701_35B3_7B93_F873),
            ("b", b"orders/42", 0xB959_249D_B971_2CEA),
            ("a", b"", 0x9CD9_567F_7F72_9003),
            ("north", &every_byte, 0xDCE6_D0D8_2B92_07B8),
        ] {
            assert_eq!(weight(hash(group.as_bytes()), hash(resource)), expected, "{group}");
        }
    }
}
