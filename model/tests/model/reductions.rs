//! The workbench uses its reductions only for protocols that declare them.

use trellis_model::operations::coordinator::Outcome;
use trellis_model::operations::value::OpIndex;
use trellis_model::protocols::quorum::{self, ABD, Version};
use trellis_model::workbench::guarantee::Guarantee;
use trellis_model::workbench::trial::NO_CRASHES;
use trellis_model::workbench::{Conditions, Context, Links, Membership, Party, Protocol, Reductions, Request, check};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Message {
    Abd(quorum::Message),
    Invalidate,
}

/// Defines ABD with one more message: a writer first sends an `Invalidate`, which erases a node's value and is not
/// acknowledged. The message changes nothing while the node is empty, but can arrive after the write.
macro_rules! invalidating_abd {
    ($name:ident { $($declarations:item)* }) => {
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        struct $name;

        impl Protocol for $name {
            type Message = Message;
            type Node = Version;
            type Client = quorum::Client;

            const LINKS: Links = Links::Unordered;
            const MEMBERSHIP: Membership = Membership::Fixed;
            const CONDITIONS: Conditions = Conditions::NotOffered;
            $($declarations)*

            fn begin(&self, request: Request, ctx: &mut Context<'_, Message>) -> quorum::Client {
                if !request.is_read() {
                    ctx.send_all(&Message::Invalidate);
                }
                ctx.within(Message::Abd, |ctx| ABD.begin(request, ctx))
            }

            fn serve(&self, node: &mut Version, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
                match message {
                    Message::Abd(message) => ctx.within(Message::Abd, |ctx| ABD.serve(node, from, message, ctx)),
                    Message::Invalidate => *node = Version::default(),
                }
            }

            fn hear(
                &self,
                client: &mut quorum::Client,
                from: Party,
                message: Message,
                ctx: &mut Context<'_, Message>,
            ) -> Option<Outcome> {
                let Message::Abd(message) = message else { return None };
                ctx.within(Message::Abd, |ctx| ABD.hear(client, from, message, ctx))
            }

            fn value(node: &Version) -> Option<OpIndex> {
                quorum::Quorum::value(node)
            }

            fn payload(_: &Message) -> usize {
                0
            }
        }
    };
}

invalidating_abd!(Undeclared {});
invalidating_abd!(WronglyDeclared {
    const REDUCTIONS: Reductions = Reductions::All;
});

#[test]
fn message_that_has_an_effect_only_later_is_not_discarded() {
    let finding = check(&Undeclared, Guarantee::Linearizable, "W;R", NO_CRASHES).unwrap();
    let transcript = finding.counterexample.expect("the read can miss the write");
    assert!(transcript.contains("invalidate"), "{transcript}");
    // The reductions hide this violation, so the protocol does test that they are disabled.
    let reduced = check(&WronglyDeclared, Guarantee::Linearizable, "W;R", NO_CRASHES).unwrap();
    assert!(reduced.holds(), "{reduced}");
}

#[test]
fn malformed_script_is_an_error() {
    assert!(check(&ABD, Guarantee::Linearizable, "W;?", NO_CRASHES).is_err());
}
