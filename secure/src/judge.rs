//! [`Judge`]: who calls, and whether they may call this method at all.
//!
//! Invariants: a method that is not listed as open to others is for administrators; what keys a request is about
//! is judged where they are known, by the [`Access`] that the request gets here; a request's own word on who it is
//! for, or who has passed it on, counts for nothing; the caller's token goes no further.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, Either, FutureExt as _, ready};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tower::{Layer, Service};
use vmemkv_proto::convert::KeyRange;
use vmemkv_proto::{ApiError, ErrorKind};

use crate::access::{Access, refusal};
use crate::guard::Caller;
use crate::revocable::{Asked, Revocable};
use crate::rights::Role;
use crate::token::SCHEME;
use crate::tokens::{Holder, Tokens};

/// Judges every call of a port by the token that it shows; without tokens it lets everything pass.
#[derive(Clone, Default)]
pub struct Judge(Option<Arc<Tokens>>);

/// See [`Judge`].
#[derive(Clone)]
pub struct Judged<S> {
    inner: S,
    judge: Judge,
}

/// What a method needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Needs {
    /// Nothing: probes and tools have no token.
    Nothing,
    /// A token; which role it needs depends on the keys.
    Token,
    /// A role for all keys.
    Role(Role),
}

impl Needs {
    fn of(path: &str) -> Self {
        let service = path.strip_prefix('/').and_then(|path| path.split_once('/'));
        let (service, method) = service.unwrap_or_default();
        match service {
            "grpc.health.v1.Health"
            | "grpc.reflection.v1.ServerReflection"
            | "grpc.reflection.v1alpha.ServerReflection" => Self::Nothing,
            "vmemkv.v1.Kv" | "vmemkv.v1.Router" => Self::Token,
            // The leader shows the cluster's token to whatever address it is given.
            "vmemkv.v1.Admin" if method == "AddRouter" => Self::Role(Role::Cluster),
            service if service.starts_with("vmemkv.internal.") => Self::Role(Role::Cluster),
            _ => Self::Role(Role::Admin),
        }
    }
}

impl Judge {
    pub(crate) fn new(tokens: Option<Arc<Tokens>>) -> Self {
        Self(tokens)
    }
}

impl Tokens {
    /// Who calls, if they may.
    fn admit(&self, headers: &HeaderMap, needs: Needs) -> Result<Arc<Holder>, ApiError> {
        let unknown =
            |message| ApiError::new(ErrorKind::Unauthenticated, message).with_not_applied();
        let Some(shown) = headers.get(AUTHORIZATION) else {
            let message = "this needs a token: `authorization: Bearer TOKEN`";
            return Err(unknown(message));
        };
        let token = shown.as_bytes().split_at_checked(SCHEME.len());
        let token = token.filter(|(scheme, _)| scheme.eq_ignore_ascii_case(SCHEME.as_bytes()));
        let holder = token.and_then(|(_, token)| self.find(token));
        let holder = holder.ok_or_else(|| unknown("the token is not known here"))?;
        match needs {
            Needs::Role(role) if !holder.rights.may(role, &KeyRange::all()) => {
                Err(refusal(&holder, role, "all keys, which this needs"))
            }
            _ => Ok(holder),
        }
    }
}

impl<S> Layer<S> for Judge {
    type Service = Judged<S>;

    fn layer(&self, inner: S) -> Judged<S> {
        Judged { inner, judge: self.clone() }
    }
}

impl<S> Service<Request<Body>> for Judged<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let needs = Needs::of(request.uri().path());
        if needs == Needs::Nothing {
            return Either::Left(self.inner.call(request));
        }
        let Some(tokens) = &self.judge.0 else {
            Caller::becomes_known(request.extensions(), None);
            return Either::Left(self.inner.call(request));
        };
        match tokens.admit(request.headers(), needs) {
            Ok(holder) => {
                Caller::becomes_known(request.extensions(), Some(&holder.revocation));
                request.headers_mut().remove(AUTHORIZATION);
                request.extensions_mut().insert(Access::of_holder(Arc::clone(&holder)));
                let sender = Arc::clone(&holder);
                let request = request.map(|body| Body::new(Asked::new(body, sender)));
                let call = self.inner.call(request);
                let answer = |response: Response<Body>| {
                    response.map(|body| Body::new(Revocable::new(body, holder)))
                };
                Either::Right(call.map(move |answered| answered.map(answer)).boxed())
            }
            Err(error) => {
                let path = request.uri().path();
                tracing::debug!(path, %error, "a call is refused");
                Either::Right(ready(Ok(Status::from(error).into_http())).boxed())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_need_what_they_should() {
        for (path, needs) in [
            ("/vmemkv.v1.Kv/Get", Needs::Token),
            ("/vmemkv.v1.Router/Locate", Needs::Token),
            ("/vmemkv.v1.Admin/MoveShard", Needs::Role(Role::Admin)),
            ("/vmemkv.v1.NodeAdmin/GetStats", Needs::Role(Role::Admin)),
            ("/vmemkv.internal.v1.Node/SealMove", Needs::Role(Role::Cluster)),
            ("/vmemkv.internal.v1.Raft/Append", Needs::Role(Role::Cluster)),
            ("/grpc.health.v1.Health/Check", Needs::Nothing),
            ("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", Needs::Nothing),
            // Whatever is new, or odd.
            ("/vmemkv.v1.Backup/Create", Needs::Role(Role::Admin)),
            ("/vmemkv.v1.KvX/Get", Needs::Role(Role::Admin)),
            ("//vmemkv.v1.Kv/Get", Needs::Role(Role::Admin)),
            ("vmemkv.v1.Kv/Get", Needs::Role(Role::Admin)),
            ("/", Needs::Role(Role::Admin)),
        ] {
            assert_eq!(Needs::of(path), needs, "{path}");
        }
    }
}
