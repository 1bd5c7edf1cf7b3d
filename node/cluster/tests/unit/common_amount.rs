//! Tests of `common::amount`.

use proptest::prelude::{any, prop_assert_eq, proptest};
use trellis_cluster::common::amount::Amount;

fn amount((rows, blocks, bytes): (u32, u32, u32)) -> Amount {
    let [rows, blocks, bytes] = [rows, blocks, bytes].map(u64::from);
    Amount { rows, blocks, bytes }
}

proptest! {
    #[test]
    fn plus_and_max_are_commutative_and_associative(a in any::<(u32, u32, u32)>(), b in any::<(u32, u32, u32)>(), c in any::<(u32, u32, u32)>()) {
        let [a, b, c] = [a, b, c].map(amount);
        for join in [Amount::plus, Amount::max] {
            prop_assert_eq!(join(a, b), join(b, a));
            prop_assert_eq!(join(join(a, b), c), join(a, join(b, c)));
            prop_assert_eq!(join(a, Amount::default()), a);
        }
        prop_assert_eq!(a.plus(b).saturating_sub(b), a);
        prop_assert_eq!(a.saturating_sub(b).plus(b), a.max(b));
    }
}
