//! Frames of writes of the fake server.

use tonic::Status;
use vmemkv_proto::check::check_batch_put;
use vmemkv_proto::convert::Write;
use vmemkv_proto::key_order::FailedKeys;
use vmemkv_proto::status::ErrorBudget;
use vmemkv_proto::v1::batch_put_result::Result as Kind;
use vmemkv_proto::{ApiError, ErrorKind, v1};

use super::kv::hint_for;
use super::{FakeKv, Fate, Fault};

impl FakeKv {
    /// Does a frame; its answers, message by message.
    pub(super) fn put_answers(
        &self,
        frame: v1::BatchPutRequest,
        fault: Option<&Fault>,
    ) -> Result<Vec<Result<v1::BatchPutResponse, Status>>, Status> {
        let (mut rest, mut answers) = (self.put_frame(frame, fault)?, Vec::new());
        let chunk = self.state.lock().put_chunk;
        while rest.results.len() > chunk {
            let results = rest.results.drain(..chunk).collect();
            answers.push(Ok(v1::BatchPutResponse { results, done: false, ..rest }));
            rest.first += chunk as u64;
        }
        answers.push(match fault {
            Some(Fault::ApplyThen(status) | Fault::Each(_, Some(status))) => Err(status.clone()),
            _ => Ok(rest),
        });
        Ok(answers)
    }

    fn put_frame(
        &self,
        frame: v1::BatchPutRequest,
        fault: Option<&Fault>,
    ) -> Result<v1::BatchPutResponse, Status> {
        check_batch_put(&frame)?;
        if frame.atomic {
            return Ok(self.put_whole(frame, fault));
        }
        let keeps_key_order = self.state.lock().keeps_key_order;
        let mut results = Vec::new();
        let (mut errors, mut failed) = (ErrorBudget::new(), FailedKeys::default());
        for (index, operation) in frame.operations.into_iter().enumerate() {
            let offset = frame.serial_offsets.get(index).map_or(index as u64, |at| u64::from(*at));
            let fate = fate(fault, index);
            let done = Write::try_from(operation).and_then(|write| {
                let apply = || {
                    if let Fate::Refused(error) = &fate {
                        return Err(error.clone());
                    }
                    let hint = hint_for(&self.state.lock(), write.key(), &frame.routes).copied();
                    self.write_once(&write, hint.as_ref(), frame.request_id, offset)
                };
                let done = if keeps_key_order { failed.attempt(&write, apply) } else { apply() }?;
                match fate {
                    Fate::Unsure => Err(ApiError::new(ErrorKind::Unavailable, "who knows")),
                    _ => Ok(done),
                }
            });
            let (result, existed) = match done {
                Ok((true, existed, _)) => (Kind::Applied(true), existed),
                Ok((false, _, current)) => {
                    (Kind::NotApplied(v1::NotApplied { current, refused_by: None }), false)
                }
                Err(error) => (Kind::Error(errors.encode(&error)), false),
            };
            results.push(v1::BatchPutResult { result: Some(result), existed });
        }
        Ok(v1::BatchPutResponse { id: frame.id, first: 0, results, done: true })
    }
}

fn fate(fault: Option<&Fault>, index: usize) -> Fate {
    match (fault, index) {
        (Some(Fault::FailAll(error)), _) => Fate::Refused(error.clone()),
        (Some(Fault::ForgetThenLose), 0) => {
            Fate::Refused(ApiError::new(ErrorKind::Aborted, "forgotten"))
        }
        (Some(Fault::ForgetThenLose), _) => Fate::Unsure,
        (Some(Fault::Each(fates, _)), _) => fates.get(index).cloned().unwrap_or(Fate::Done),
        _ => Fate::Done,
    }
}
