//! Session tokens, with which a client makes sure that a [local read](trellis_spec::local) is no older than its
//! previous request. A token encodes the Paxos ballot of one row.

use trellis_env::seeded::NodeRules;
use trellis_s3api::reads::SessionToken;
use trellis_spec::local::Token;
use trellis_spec::row::Address;
use trellis_spec::stamp::Stamp;

use super::ids::digest;

/// The token that a client receives for a row.
pub(crate) fn client_token(row: &Address, token: Token) -> SessionToken {
    match token {
        Token::Ballot(ballot) => {
            SessionToken::Position { key: row_id(row), order: u128::from(ballot.time) << 64 | u128::from(ballot.by.0) }
        }
        Token::None | Token::Quorum => SessionToken::Quorum,
    }
}

/// Converts a client's token into the requirement for a read of `row`.
pub(crate) fn row_token(row: &Address, token: Option<SessionToken>) -> Token {
    match token {
        None => Token::None,
        Some(SessionToken::Position { key, order }) => {
            let ballot = Stamp::new((order >> 64) as u64, order as u64);
            Token::Ballot(ballot).for_row::<_, NodeRules>(key, row_id(row))
        }
        Some(SessionToken::Quorum) => Token::Quorum,
    }
}

/// A hash that identifies a row in tokens. The key of the row includes the bucket's ID, and is the same in every shard.
fn row_id(row: &Address) -> u64 {
    u128::from_be_bytes(digest(&[&row.key])) as u64
}
