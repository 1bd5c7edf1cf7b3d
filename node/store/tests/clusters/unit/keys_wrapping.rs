//! Tests of `keys::wrapping`.

use aws_lc_rs::rand::SystemRandom;
use proptest::prelude::{any, prop_assert_eq, proptest};
use trellis_store::access::keys::wrapping::SecretWrapping;
use trellis_strategies::any_value;

proptest! {
    #[test]
    fn wrapped_secret_is_decrypted_only_for_its_own_key_and_cluster(
        (id, secret) in any_value::<(String, String)>(),
        cut in any::<usize>(),
    ) {
        let wrapping = SecretWrapping::new(&[1; 32]);
        let wrapped = wrapping.wrap(&SystemRandom::new(), &id, &secret);
        prop_assert_eq!(wrapping.unwrap(&id, &wrapped), Some(secret));
        prop_assert_eq!(wrapping.unwrap(&format!("{id}B"), &wrapped), None);
        prop_assert_eq!(SecretWrapping::new(&[2; 32]).unwrap(&id, &wrapped), None);
        prop_assert_eq!(wrapping.unwrap(&id, &wrapped[..cut % wrapped.len()]), None);
    }
}
