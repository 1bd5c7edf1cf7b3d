//! What nodes tell of where they are, and what they write down of it, is read as it was written.

use proptest::prelude::{any, proptest};
use trellis_cluster::folder::NodeName;
use trellis_cluster::is_kept;
use trellis_env::choices::Choices;
use trellis_env::choices::is_kept_as_json;
use trellis_strategies::made;

use super::{Asked, Contact, Hint, Told, Written};

fn contact(choices: &mut Choices) -> Contact {
    Contact {
        name: NodeName::arbitrary(choices),
        number: choices.any(),
        addresses: choices.any(),
        host: choices.any(),
    }
}

fn hint(choices: &mut Choices) -> Hint {
    Hint {
        name: NodeName::arbitrary(choices),
        address: choices.any(),
    }
}

fn asked(choices: &mut Choices) -> Asked {
    Asked {
        mine: contact(choices),
        digest: choices.any(),
    }
}

fn told(choices: &mut Choices) -> Told {
    Told {
        seen_at: choices.any(),
        contacts: choices.some(contact),
    }
}

fn written(choices: &mut Choices) -> Written {
    Written {
        mine: choices.some(contact).pop(),
        contacts: choices.some(contact),
        introduced: choices.some(hint),
    }
}

proptest! {
    #[test]
    fn what_is_asked_told_and_written_down_comes_back(
        asked in made(asked),
        told in made(told),
        written in made(written),
        cut in any::<usize>(),
    ) {
        is_kept(&asked, cut);
        is_kept(&told, cut);
        is_kept_as_json(&written, cut);
    }
}
