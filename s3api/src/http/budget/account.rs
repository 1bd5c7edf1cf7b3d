//! Who holds the memory of the [budget](super).
//!
//! No single attribute identifies a client: the clients behind a proxy share an address, and the users of an application
//! share an access key. Memory is therefore counted at three nested *levels*: the access key, the address within that
//! key, and the kind of request within that address. The *load* of an account is the sum of the memory that is held at
//! its three levels. A request has a low load if it differs from the requests that hold the memory, and the lowest if its
//! key differs, however many addresses and kinds of requests the others use.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::IpAddr;

use crate::bucket::Caller;
use crate::http::connection::activity::Activity;

pub(super) const LEVELS: usize = 3;

/// The requests that count as one client, as a hash for each level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Account([u64; LEVELS]);

/// The account of a request, and the connection that is closed if the request is evicted.
#[derive(Clone)]
pub(crate) struct Requester {
    pub(crate) account: Account,
    pub(crate) connection: Activity,
}

/// The bytes that are held at each level of each account.
pub(crate) struct Ledger(BTreeMap<u64, usize>);

impl Account {
    pub(crate) fn new(caller: &Caller, address: Option<IpAddr>, operation: &str) -> Account {
        let mut hasher = DefaultHasher::new();
        caller.hash(&mut hasher);
        let key_level = hasher.finish();
        address.hash(&mut hasher);
        let address_level = hasher.finish();
        operation.hash(&mut hasher);
        Account([key_level, address_level, hasher.finish()])
    }

    /// The account of a request that has not been authenticated.
    pub(crate) fn anonymous(address: Option<IpAddr>) -> Account {
        Account::new(&Caller::Anonymous, address, "")
    }

    /// The account for requests of about this size. Each power of two is a separate kind of request.
    pub(crate) fn with_size(self, bytes: usize) -> Account {
        let [key_level, address_level, kind_level] = self.0;
        let size_class = u64::from(bytes.max(1).ilog2());
        Account([key_level, address_level, kind_level.wrapping_add(size_class)])
    }
}

/// The account of memory that belongs to no client.
impl Default for Account {
    fn default() -> Account {
        Account([0, 1, 2])
    }
}

#[cfg(test)]
impl Requester {
    pub(crate) fn for_test(account: Account) -> Requester {
        let connection = Activity::new(1, 1);
        Requester { account, connection }
    }
}

impl Ledger {
    pub(crate) const fn new() -> Ledger {
        Ledger(BTreeMap::new())
    }

    pub(crate) fn add(&mut self, account: Account, bytes: usize) {
        for level in account.0 {
            *self.0.entry(level).or_default() += bytes;
        }
    }

    pub(super) fn remove(&mut self, account: Account, bytes: usize) {
        for level in account.0 {
            match self.0.get_mut(&level) {
                Some(held_bytes) if *held_bytes > bytes => *held_bytes -= bytes,
                Some(_) | None => _ = self.0.remove(&level),
            }
        }
    }

    pub(crate) fn load(&self, account: Account) -> usize {
        account.0.iter().filter_map(|level| self.0.get(level)).sum()
    }

    /// Whether any request of this very account holds memory.
    pub(super) fn holds_memory(&self, account: Account) -> bool {
        self.0.contains_key(&account.0[LEVELS - 1])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bucket::AccessKey;

    #[test]
    fn load_grows_with_each_level_that_an_account_shares_with_a_holder() {
        let account = |key: &str, host: u8, operation, bytes| {
            let caller = Caller::Key(AccessKey(key.to_owned()));
            Account::new(&caller, Some([192, 0, 2, host].into()), operation).with_size(bytes)
        };
        let mut ledger = Ledger::new();
        let holder = account("a", 1, "PutObject", 1024);
        ledger.add(holder, 10);
        let accounts = [
            account("b", 1, "PutObject", 1024),
            account("a", 2, "PutObject", 1024),
            account("a", 1, "GetObject", 1024),
            account("a", 1, "PutObject", 1023),
            account("a", 1, "PutObject", 2047),
        ];
        assert_eq!(accounts.map(|account| ledger.load(account)), [0, 10, 20, 20, 30]);
        ledger.remove(holder, 10);
        assert!(ledger.0.is_empty());
    }
}
