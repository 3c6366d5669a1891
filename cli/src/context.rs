//! What a command works with: the global flags, the output, and ways to the service.
//!
//! Invariants: a service that cannot be reached is said at once, with what to do; every call has a
//! deadline unless it is a job or a stream without `--timeout`, and those end when their peer is gone.

use std::error::Error as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tonic::Request;
use vmemkv_client::Client;
use vmemkv_proto::limits::MAX_MESSAGE_BYTES;
use vmemkv_proto::v1::admin_client::AdminClient;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_proto::v1::node_admin_client::NodeAdminClient;
use vmemkv_proto::{peer, v1};
use vmemkv_secure::{Channel, Wire};
use vmemkv_server::Pinning;

use crate::args::Globals;
use crate::failure::{Failure, Result};
use crate::output::Output;

/// How long a call may take unless `--timeout` says otherwise.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a call may take that reads all keys.
const ALL_KEYS_TIMEOUT: Duration = Duration::from_secs(86_400);
/// How long connecting may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Room around the largest message.
const MAX_TRANSPORT_BYTES: usize = MAX_MESSAGE_BYTES + (1 << 20);

/// What a command works with.
#[derive(Clone, Debug)]
pub struct Context {
    /// The global flags.
    pub globals: Globals,
    /// Where results go.
    pub output: Output,
    /// What makes the runtime of the command.
    pub pinning: Pinning,
    at_timeout: Arc<Mutex<Option<Failure>>>,
}

impl Context {
    /// The context of a command with these flags.
    pub fn new(globals: Globals) -> Self {
        let output = Output::new(globals.json);
        Self { globals, output, pinning: Pinning::default(), at_timeout: Arc::default() }
    }

    /// What to say if `--timeout` ends the command from now on: how far it has come, and what goes on without it.
    pub fn say_at_timeout(&self, failure: Failure) {
        *self.at_timeout.lock().unwrap_or_else(PoisonError::into_inner) = Some(failure);
    }

    /// What was [left to say](Self::say_at_timeout) last.
    pub fn said_at_timeout(&self) -> Option<Failure> {
        self.at_timeout.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// How long one call may take.
    pub fn call_timeout(&self) -> Duration {
        self.globals.timeout.unwrap_or(CALL_TIMEOUT)
    }

    /// A client for keys and values by the address given, a router's or a server's. Everything goes
    /// through that address: it may be the only one that can be reached from here.
    pub async fn client(&self) -> Result<Client> {
        self.channel().await?;
        let mut builder = Client::builder();
        if let Some(files) = self.globals.tls()? {
            builder = builder.tls(files);
        }
        if let (Some(_), Some(token)) = (self.globals.token()?, &self.globals.token) {
            builder = builder.token(token.text());
        }
        builder
            .address(&self.globals.addr)
            .deadline(self.call_timeout())
            .user_agent(concat!("vmemkv-cli/", env!("CARGO_PKG_VERSION")))
            .through_proxy()
            .connect()
            .await
            .map_err(client_failure)
    }

    /// How it speaks with the service.
    pub fn wire(&self) -> Result<Wire> {
        let wire = match self.globals.tls()? {
            Some(files) => {
                Wire::of_client(&files).map_err(|error| Failure::usage(error.to_string()))?
            }
            None => Wire::default(),
        };
        Ok(match self.globals.token()? {
            Some(token) => wire.with_token(token),
            None => wire,
        })
    }

    /// A connection to the address given.
    pub async fn channel(&self) -> Result<Channel> {
        self.channel_to(&self.globals.addr).await
    }

    /// A connection to `address`.
    pub async fn channel_to(&self, address: &str) -> Result<Channel> {
        let endpoint = peer::endpoint(address)
            .map_err(|_| Failure::usage(format!("{address:?} is not HOST:PORT")))?
            .connect_timeout(CONNECT_TIMEOUT.min(self.call_timeout()));
        let wire = self.wire()?;
        let unreachable = |reason: String| {
            let hint = if reason.contains("certificate") || reason.contains("corrupt message") {
                "its certificate must be signed by --ca and name this host; without TLS leave --ca out"
            } else if reason.contains("no gRPC port") {
                "by default that is 7400 of a router and 7410 of a server"
            } else {
                "is vmemkv running there? `vmemkv dev` starts it on this machine, --addr names another one"
            };
            Failure::failed(format!("cannot reach {address}: {reason}")).with_hint(hint)
        };
        let call = async {
            let connected = wire.connect(&endpoint).await;
            let channel = connected.map_err(|error| unreachable(root_cause(&error)))?;
            // One that wants TLS, or a certificate, says so with its first answer, if at all.
            match kv_on(channel.clone()).get_info(v1::GetInfoRequest::default()).await {
                Err(status) if status.source().is_some() => {
                    Err(self.not_understood(address, &status))
                }
                _ => Ok(channel),
            }
        };
        // A peer that accepts and says nothing must not hold the command.
        match tokio::time::timeout(CONNECT_TIMEOUT.min(self.call_timeout()), call).await {
            Ok(connected) => connected,
            Err(_) => Err(unreachable("no answer".to_owned())),
        }
    }

    /// What answers there ends the connection at once.
    fn not_understood(&self, address: &str, status: &tonic::Status) -> Failure {
        let hint = match (&self.globals.ca, &self.globals.cert) {
            (None, _) => {
                "if it speaks TLS, say by --ca who signs its certificate; or is it another port than gRPC's?"
            }
            (Some(_), None) => "it may ask for a certificate: give --cert and --key",
            _ => {
                "it may not trust the certificate of --cert: its log says more at --log-level info"
            }
        };
        Failure::failed(format!("{address} ends the connection: {}", peer::told(status)))
            .with_hint(hint)
    }

    /// Who answers on a connection.
    pub async fn info(&self, channel: Channel) -> Result<v1::GetInfoResponse> {
        Ok(kv_on(channel).get_info(self.call(v1::GetInfoRequest {})).await?.into_inner())
    }

    /// The cluster's administration at the address given.
    pub async fn admin(&self) -> Result<AdminClient<Channel>> {
        let channel = self.channel().await?;
        Ok(AdminClient::new(channel)
            .max_decoding_message_size(MAX_TRANSPORT_BYTES)
            .max_encoding_message_size(MAX_TRANSPORT_BYTES))
    }

    /// A request that has to be answered soon.
    pub fn call<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.call_timeout());
        request
    }

    /// The same client for a call that takes the longer the more keys there are, unless `--timeout` was given.
    pub fn patient(&self, client: &Client) -> Client {
        client.with_deadline(self.globals.timeout.unwrap_or(ALL_KEYS_TIMEOUT))
    }

    /// A request that may take its time, unless `--timeout` was given.
    pub fn job<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(timeout) = self.globals.timeout {
            request.set_timeout(timeout);
        }
        request
    }
}

/// The data service on a connection.
pub fn kv_on(channel: Channel) -> KvClient<Channel> {
    KvClient::new(channel)
        .max_decoding_message_size(MAX_TRANSPORT_BYTES)
        .max_encoding_message_size(MAX_TRANSPORT_BYTES)
}

/// The engine's administration on a connection to a server.
pub fn node_admin_on(channel: Channel) -> NodeAdminClient<Channel> {
    NodeAdminClient::new(channel)
        .max_decoding_message_size(MAX_TRANSPORT_BYTES)
        .max_encoding_message_size(MAX_TRANSPORT_BYTES)
}

/// An error of the client, which knows whether a write may have happened.
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
pub fn client_failure(error: vmemkv_client::Error) -> Failure {
    let mut api = error.api().clone();
    api.not_applied = !error.is_unknown();
    Failure::from(api).of_request(error.request_id())
}

/// The innermost reason, which is the one that helps.
fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}
