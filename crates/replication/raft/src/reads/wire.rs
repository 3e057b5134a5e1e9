//! Converts between the read point messages of `proto` and this crate's types.

use crate::reads::read_point::{ReadPointQuery, ReadPointResult};
use rollcall_proto::{ReadPoint, ReadPointAnswer, ReadPointAsk, ReadPointReply, ReadPointRequest, read_point_answer};
use rollcall_types::{GroupId, NodeId};

pub(crate) fn read_point_request(asks: &[ReadPointQuery]) -> ReadPointRequest {
    let asks = asks
        .iter()
        .map(|ask| ReadPointAsk {
            group: ask.group.0,
            saved_term: ask.saved_term.unwrap_or(0),
            voter: ask.saved_term.is_some(),
        })
        .collect();
    ReadPointRequest { asks }
}

pub(crate) fn read_point_queries(request: &ReadPointRequest) -> Vec<ReadPointQuery> {
    request
        .asks
        .iter()
        .map(|ask| ReadPointQuery { group: GroupId(ask.group), saved_term: ask.voter.then_some(ask.saved_term) })
        .collect()
}

pub(crate) fn read_point_reply(asks: &[ReadPointQuery], answers: &[ReadPointResult]) -> ReadPointReply {
    let answers = asks
        .iter()
        .zip(answers)
        .map(|(ask, answer)| ReadPointAnswer {
            group: ask.group.0,
            answer: Some(match *answer {
                ReadPointResult::Point { term, index } => read_point_answer::Answer::Point(ReadPoint { term, index }),
                ReadPointResult::Redirect(leader) => read_point_answer::Answer::LeaderHint(leader.0),
                ReadPointResult::Unavailable => read_point_answer::Answer::Unavailable(String::new()),
            }),
        })
        .collect();
    ReadPointReply { answers }
}

/// Returns one result per query, in order. A group that the peer omitted is reported as unavailable.
pub(crate) fn read_point_results(asks: &[ReadPointQuery], reply: &ReadPointReply) -> Vec<ReadPointResult> {
    asks.iter()
        .map(|ask| {
            let found = reply.answers.iter().find(|a| a.group == ask.group.0).and_then(|a| a.answer.as_ref());
            match found {
                Some(read_point_answer::Answer::Point(p)) => ReadPointResult::Point { term: p.term, index: p.index },
                Some(read_point_answer::Answer::LeaderHint(leader)) => ReadPointResult::Redirect(NodeId(*leader)),
                Some(read_point_answer::Answer::Unavailable(_)) | None => ReadPointResult::Unavailable,
            }
        })
        .collect()
}
