//! What nodes tell each other of layouts: which there are, and who is synced for which.
//!
//! Both are facts that stay true, so they may be told by anybody to anybody, late, twice, in any order. A node starts
//! exchanges when it learns something, and periodically ([`rounds`]). It reports how much it knows, and receives what it is
//! missing. Elections of the next layout travel the same way.

mod rounds;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_env::tags::message::GOSSIP;
use trellis_link::{Message, SINCE_RANGE_DIGESTS};
use trellis_spec::layout::{Announcement, Decree, Layout, LayoutHash, LayoutMark, LayoutVersion};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Reply, Request};

use crate::coordinator::quorum::calls::Calls;
use crate::inventory::evidence::Evidence;
use crate::layouts::epochs::Overruled;
use crate::layouts::{Known, Layouts, LayoutsError};
use crate::peers::standing::Standing;
use crate::replica::Replica;
use crate::wire::{decode, encode};
pub use rounds::gossip_layouts;

/// What a node asks another about layouts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Here is what I know; what do I lack?
    Gossip(Gossip),
    /// To an elector of this layout, which follows this one.
    Elect(LayoutVersion, LayoutMark, Request<Layout>),
    /// How whole are your copies?
    Evidence,
    /// Like `Gossip`, but announcements are sent only for ranges of partitions whose digests differ. The digests are omitted
    /// until the totals are known to differ.
    Ranges(Gossip, Vec<u64>),
}

/// What is answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// What the other lacks.
    Gossip(Gossip),
    /// What the elector says.
    Elector(Reply<Layout>),
    /// What is known of the own copies.
    Evidence(Evidence),
    /// Nothing can be said now.
    Nothing,
    /// The reply to [`Question::Ranges`].
    Ranges(Gossip, Vec<u64>),
}

/// What a message asks of an elector, if it does. Public for tools that watch traffic between nodes.
pub fn asked_of_elector(message: &Message) -> Option<Request<Layout>> {
    match decode(message.head.strip_prefix(&[GOSSIP])?).ok()? {
        Question::Elect(_, _, request) => Some(request),
        Question::Gossip(_) | Question::Evidence | Question::Ranges(..) => None,
    }
}

/// What an elector answers, if this is such an answer. Public for the same tools.
pub fn said_by_elector(answer: &Message) -> Option<Reply<Layout>> {
    match decode(&answer.head).ok()? {
        Response::Elector(reply) => Some(reply),
        Response::Gossip(_) | Response::Evidence(_) | Response::Nothing | Response::Ranges(..) => None,
    }
}

/// How much a node knows, and what it thinks that the other lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gossip {
    /// The newest layout that it knows.
    newest: LayoutVersion,
    /// Its hash: where layouts were forced, a number may be that of two.
    hash: LayoutHash,
    /// The newest forced layout that it knows.
    decree: Decree,
    /// Over all that it heard of syncs: the same for those who heard the same.
    heard: u64,
    layouts: Vec<Layout>,
    /// When those were decided, where that is known.
    decided_ms: Vec<(LayoutVersion, u64)>,
    announcements: Vec<Announcement>,
}

impl Gossip {
    /// Only how much is known.
    fn ask(known: &Known) -> Self {
        Gossip {
            newest: known.newest(),
            hash: known.hash,
            decree: known.decree,
            heard: known.digests().total,
            layouts: Vec::new(),
            decided_ms: Vec::new(),
            announcements: Vec::new(),
        }
    }

    /// What somebody lacks who asked like this, as far as one message holds it. Each time is another `turn`.
    fn lacked_by(&self, known: &Known, turn: usize) -> Self {
        self.lacked_among(known, turn, |_| true)
    }

    /// Like [`Gossip::lacked_by`], for a peer with these range digests. Also returns the range digests to send to it.
    fn lacked_in_ranges(&self, theirs: &[u64], known: &Known, turn: usize) -> (Self, Vec<u64>) {
        let ours = known.digests();
        let gossip = self.lacked_among(known, turn, |said| ours.differs(theirs, said));
        match ours.total == self.heard {
            true => (gossip, Vec::new()),
            false => (gossip, ours.ranges.clone()),
        }
    }

    fn lacked_among(&self, known: &Known, turn: usize, may_lack: impl Fn(&Announcement) -> bool) -> Self {
        let layouts = first(known.peer.knowledge.since(self.newest.next()));
        let date = |layout: &Layout| Some((layout.version, known.dates(layout.version).decided_ms?));
        let mut gossip = Gossip {
            decided_ms: layouts.iter().filter_map(date).collect(),
            layouts,
            ..Gossip::ask(known)
        };
        if gossip.heard != self.heard {
            gossip.announcements = some(known.heard().announcements().filter(may_lack).collect(), turn);
        }
        gossip
    }

    /// Does who says this not know the newest layout?
    pub(crate) fn is_behind(&self, known: &Known) -> bool {
        self.newest < known.newest()
    }

    /// Does who says this lack something?
    fn lacks(&self, known: &Known) -> bool {
        self.is_behind(known) || self.heard != known.digests().total
    }
}

/// The first layouts of all, as many as a message holds, one at least.
fn first<'a>(all: impl Iterator<Item = &'a Layout>) -> Vec<Layout> {
    const LAYOUTS_MAX_BYTES: usize = 256 << 10;
    let mut bytes = 0;
    let fits = |layout: &&Layout| {
        let is_first = bytes == 0;
        bytes += encode(*layout).len();
        is_first || bytes <= LAYOUTS_MAX_BYTES
    };
    all.take_while(fits).cloned().collect()
}

/// As many announcements as a message holds, from another place at every turn.
fn some(all: Vec<Announcement>, turn: usize) -> Vec<Announcement> {
    const ANNOUNCEMENTS_MAX: usize = 30_000;
    let count = all.len();
    let start = turn.wrapping_mul(ANNOUNCEMENTS_MAX) % count.max(1);
    all.into_iter()
        .cycle()
        .skip(start)
        .take(count.min(ANNOUNCEMENTS_MAX))
        .collect()
}

/// Are there layouts that only the other knows?
fn known_lacks(known: &Known, told: &Gossip) -> bool {
    known.newest() < told.newest
}

impl Layouts {
    /// Layouts with one number and two contents mean that one was forced.
    fn compare(&self, gossip: &Gossip) -> Result<(), LayoutsError> {
        match self.now().differs(gossip.newest, &gossip.hash) {
            true => Err(LayoutsError::Conflict(gossip.newest)),
            false => Ok(()),
        }
    }

    fn take_in(&self, gossip: &Gossip) -> Result<(), LayoutsError> {
        let taken = self.take_in_all(gossip);
        if let Err(LayoutsError::Conflict(version)) = &taken {
            self.disagree(*version, gossip.decree);
        }
        taken
    }

    /// A request with conflicting layouts still gets a reply, from which its sender detects the conflict.
    fn take_in_request(&self, gossip: &Gossip) -> Result<(), LayoutsError> {
        let taken = self.take_in(gossip);
        if let Err(error @ LayoutsError::Conflict(_)) = &taken {
            tracing::warn!(%error, "rejected a peer that follows conflicting layouts");
            return Ok(());
        }
        taken
    }

    /// Who has followed the lower decree gives way; the other one takes nothing from it.
    fn disagree(&self, version: LayoutVersion, theirs: Decree) {
        let known = self.now();
        if theirs <= known.decree || known.overruled.is_some_and(|overruled| theirs <= overruled.theirs) {
            return;
        }
        let ours = known.decree.epoch;
        self.give_way(Overruled { version, ours, theirs });
        if let Some(fenced) = self.now().fenced() {
            tracing::error!("{fenced}");
        }
    }

    fn take_in_all(&self, gossip: &Gossip) -> Result<(), LayoutsError> {
        let decided_ms = |version| {
            let dated = gossip.decided_ms.iter().find(|(dated, _)| *dated == version);
            dated.map(|(_, decided_ms)| *decided_ms)
        };
        let learned = self.learn(&gossip.layouts, decided_ms);
        learned.and_then(|()| self.compare(gossip))?;
        // Those for layouts that are not known here yet will be told again.
        self.hear_synced(&gossip.announcements)
    }
}

impl Replica {
    /// Answers a message about layouts; nothing if it is not one.
    pub(crate) async fn answer_gossip(&self, message: &Message) -> Option<Message> {
        let question = message.head.strip_prefix(&[GOSSIP])?;
        let told = match decode::<Question>(question) {
            Ok(question) => self.tell(question).await.unwrap_or_else(|error| {
                tracing::error!(%error, "cannot apply a peer's layout message");
                Response::Nothing
            }),
            Err(error) => {
                tracing::warn!(%error, "cannot decode a peer's layout request");
                Response::Nothing
            }
        };
        Some(Message {
            head: encode(&told),
            body: Bytes::new(),
        })
    }

    pub async fn tell(&self, question: Question) -> Result<Response, LayoutsError> {
        let layouts = self.layouts();
        let told = match question {
            Question::Gossip(asked) => {
                layouts.take_in_request(&asked)?;
                Response::Gossip(asked.lacked_by(&layouts.now(), layouts.next_turn()))
            }
            Question::Ranges(asked, theirs) => {
                layouts.take_in_request(&asked)?;
                let (gossip, ours) = asked.lacked_in_ranges(&theirs, &layouts.now(), layouts.next_turn());
                Response::Ranges(gossip, ours)
            }
            Question::Elect(version, after, request) => self.serve_election(version, after, &request).await?,
            // Who has lost its rows has no copies to tell of.
            Question::Evidence if self.cells().check().is_err() => Response::Nothing,
            Question::Evidence => {
                self.glance().await;
                Response::Evidence(Evidence {
                    is_old_copy: self.standing().is_some_and(Standing::is_stale),
                    disk_away: self.keeper().is_disk_away(),
                    ..self.repairs().evidence(&self.env, &layouts.now())
                })
            }
        };
        layouts.durable().await?;
        Ok(told)
    }

    /// Only a node that knows the layout before is an elector, and one that knows the layout itself tells it instead.
    async fn serve_election(
        &self,
        version: LayoutVersion,
        after: LayoutMark,
        request: &Request<Layout>,
    ) -> Result<Response, LayoutsError> {
        let (layouts, known) = (self.layouts(), self.layouts().now());
        if version == known.newest().next() && after != known.mark() {
            return Ok(Response::Gossip(Gossip::ask(&known)));
        }
        if version != known.newest().next() {
            let asked = Gossip {
                newest: LayoutVersion(version.0.saturating_sub(1)),
                ..Gossip::ask(&known)
            };
            return Ok(Response::Gossip(asked.lacked_by(&known, layouts.next_turn())));
        }
        let is_trusted = match self.standing() {
            Some(standing) => standing.is_welcome().await && !standing.is_refused(),
            None => true,
        };
        let is_elector = known
            .peer
            .knowledge
            .newest()
            .is_some_and(|newest| newest.member(known.peer.me).is_some());
        // The vote in a decided election can have been removed.
        let is_decided = version <= layouts.now().newest();
        if !is_trusted || !is_elector || is_decided || known.fenced().is_some() {
            return Ok(Response::Nothing);
        }
        let (reply, position) = layouts.serve_election(version, request)?;
        self.cells().durable(position).await.map_err(|_| closed())?;
        if let Some(recorder) = self.recorder() {
            recorder.durable(position);
        }
        Ok(Response::Elector(reply))
    }
}

fn closed() -> LayoutsError {
    LayoutsError::Rows(trellis_storage::RowsError::Closed("the row store failed".to_owned()))
}

impl Calls {
    /// Tells one node what it lacks, and learns what this one does: message after message, as long as one of the two
    /// learns of newer layouts. Returns the newest that the other knows, if it answers.
    pub async fn exchange(&self, node: NodeId) -> Option<LayoutVersion> {
        let gossip = Gossip::ask(&self.layouts().now());
        let mut question = match self.is_large_cluster() && self.speaks(node, SINCE_RANGE_DIGESTS) {
            true => Question::Ranges(gossip, Vec::new()),
            false => Question::Gossip(gossip),
        };
        let mut before = None;
        loop {
            let (told, ranges) = match self.ask_about_layouts(node, &question).await? {
                Response::Gossip(told) => (told, None),
                Response::Ranges(told, ranges) => (told, Some(ranges)),
                Response::Elector(_) | Response::Evidence(_) | Response::Nothing => return None,
            };
            if !self.take_in(&told) {
                return None;
            }
            let known = self.layouts().now();
            let now = Some((known.newest(), told.newest));
            let is_first = before.is_none();
            if !told.lacks(&known) && !known_lacks(&known, &told) || now == before && !is_first {
                return Some(told.newest);
            }
            before = now;
            let turn = self.layouts().next_turn();
            question = match ranges {
                Some(theirs) => {
                    let (gossip, ours) = told.lacked_in_ranges(&theirs, &known, turn);
                    Question::Ranges(gossip, ours)
                }
                None => Question::Gossip(told.lacked_by(&known, turn)),
            };
        }
    }

    pub(crate) fn take_in(&self, told: &Gossip) -> bool {
        match self.layouts().take_in(told) {
            Ok(()) => true,
            Err(error) => {
                tracing::error!(%error, "cannot apply a peer's layout message");
                false
            }
        }
    }

    /// Asks once; nothing if there is no answer in time.
    #[boxed]
    pub(crate) async fn ask_about_layouts(&self, node: NodeId, question: &Question) -> Option<Response> {
        if node == self.me {
            return self.replica.tell(question.clone()).await.ok();
        }
        // What is told must not be taken back by a crash.
        self.layouts().durable().await.ok()?;
        let mut head = BytesMut::from(&[GOSSIP][..]);
        head.put(encode(question));
        let message = Message {
            head: head.freeze(),
            body: Bytes::new(),
        };
        let answer = self.send_once(node, message).await?;
        decode(&answer.head).ok()
    }
}
