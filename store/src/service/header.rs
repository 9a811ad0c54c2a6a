//! Response headers: the fields that depend on the member.

use tribunal_proto::etcdserverpb::ResponseHeader;

use super::consensus::Consensus;

/// Returns a header without a revision, for responses that concern no key.
pub(super) fn without_revision(consensus: &impl Consensus) -> ResponseHeader {
    let status = consensus.status();
    ResponseHeader {
        cluster_id: status.cluster,
        member_id: status.member.0,
        revision: 0,
        raft_term: status.term.0,
    }
}

/// Returns a header with the newest local revision.
pub(super) fn with_current_revision(consensus: &impl Consensus) -> ResponseHeader {
    let revision = consensus.with_state(|kv| kv.revision()).0;
    ResponseHeader {
        revision,
        ..without_revision(consensus)
    }
}

/// Completes the header of a reply from the state machine, which contains only the revision.
pub(super) fn fill_member_fields(consensus: &impl Consensus, header: &mut Option<ResponseHeader>) {
    let revision = header.take().map_or(0, |header| header.revision);
    *header = Some(ResponseHeader {
        revision,
        ..without_revision(consensus)
    });
}
