//! Maps each row of `quorate_settings` to the field that holds its value.

use super::kind::{self, Kind};
use super::{Field, ServeSettings};

/// Selects the parser and formatter: the named [`Kind`], or else the row itself.
macro_rules! kind {
    ($setting:ident) => {
        quorate_settings::$setting
    };
    ($setting:ident $kind:ident) => {
        kind::$kind
    };
}

macro_rules! fields {
    ($($setting:ident $(as $kind:ident)? => $($field:ident).+;)+) => {
        &[$(Field {
            name: quorate_settings::$setting.name,
            group: quorate_settings::$setting.group,
            doc: quorate_settings::$setting.doc,
            placeholder: || kind!($setting $($kind)?).placeholder(),
            allowed: || kind!($setting $($kind)?).allowed(),
            set: |settings: &mut ServeSettings, text| {
                settings.$($field).+ = kind!($setting $($kind)?).parse(text)?;
                Ok(())
            },
            show: |settings| kind!($setting $($kind)?).show(&settings.$($field).+),
        },)+]
    };
}

/// Every setting of a node, in the order of help and documentation.
pub(crate) const SETTINGS: &[Field] = fields! {
    NODE as NodeNumber => options.node;
    DATA_DIR as Directory => options.data_dir;
    RDB_FILE as File => options.rdb_file;
    PEERS as Peers => options.peers;
    JOIN as Addresses => options.join;
    PEER_PATTERN as Pattern => options.peer_pattern;
    VOTERS_FILE as File => options.voters_file;
    PEER_SEED as Announced => options.peer_seed;
    SECRET_FILE as File => options.secret_file;
    RESP_BIND as Bind => options.resp_bind;
    UNIXSOCKET as File => options.unixsocket;
    UNIXSOCKETPERM as FileMode => options.unixsocketperm;
    ADMIN_BIND as Bind => options.admin_bind;
    PROBE_BIND as Bind => options.probe_bind;
    SENTINEL_BIND as Bind => options.sentinel_bind;
    PEER_BIND as Bind => options.peer_bind;
    BIND_OUTGOING as Address => options.bind_outgoing;
    ANNOUNCE_HOST as Host => options.announce_host;
    ANNOUNCE_RESP as Announced => options.announce_resp;
    ANNOUNCE_ADMIN as Announced => options.announce_admin;
    ANNOUNCE_SENTINEL as Announced => options.announce_sentinel;
    ANNOUNCE_PEER as Announced => options.announce_peer;
    ANNOUNCE_PEER_IP as Address => options.announce_peer_ip;
    DEFAULT_PASSWORD_FILE as File => options.default_password_file;
    USERS_FILE as File => options.users_file;
    CLUSTER_SETTINGS_FILE as File => options.cluster_settings_file;
    REQUIREPASS_FILE as File => options.requirepass_file;
    ADMIN_TOKEN_FILE as File => options.admin_token_file;
    ADMIN_READ_TOKEN_FILE as File => options.admin_read_token_file;
    ADMIN_OPEN => options.admin_open;
    METRICS_OPEN => options.metrics_open;
    PROTECTED_MODE => options.protected_mode;
    SENTINEL_AUTH => options.sentinel_auth;
    ENABLE_DEBUG_COMMAND => options.enable_debug_command;
    SENTINEL_NAMES as Names => options.sentinel_names;
    ROLES => options.roles;
    CLUSTER_ENABLED => options.cluster_enabled;
    CLUSTER_ANNOUNCE_TLS_PORT => options.cluster_announce_tls_port;
    TLS_PORT as Port => options.tls_port;
    SENTINEL_TLS_PORT as Port => options.sentinel_tls_port;
    ADMIN_TLS => options.admin_tls;
    TLS_CERT_FILE as File => options.tls_cert_file;
    TLS_KEY_FILE as File => options.tls_key_file;
    TLS_CA_CERT_FILE as File => options.tls_ca_cert_file;
    TLS_AUTH_CLIENTS => options.tls_auth_clients;
    TLS_PROTOCOLS as TlsVersions => options.tls_protocols;
    PEER_TLS => options.peer_tls;
    PEER_TLS_CERT_FILE as File => options.peer_tls_cert_file;
    PEER_TLS_KEY_FILE as File => options.peer_tls_key_file;
    PEER_TLS_CA_CERT_FILE as File => options.peer_tls_ca_cert_file;
    READ_MODE => options.read_mode;
    STALENESS_MAX => options.staleness_ms_max;
    HEARTBEAT => options.heartbeat_ms;
    ELECTION => options.election_ms;
    HOLD_MAX => options.hold_ms_max;
    SHUTDOWN_DELAY => options.shutdown_delay_ms;
    DRAIN_MAX => options.drain_ms_max;
    LEADER_PRIORITY => options.leader_priority;
    HOLD_BYTES_MAX => options.hold_bytes_max;
    BATCH_REQUESTS_MAX => options.batch_requests_max;
    BATCH_BYTES_MAX => options.batch_bytes_max;
    BATCHES_IN_FLIGHT_MAX => options.batches_in_flight_max;
    THREADS => options.threads;
    PROCESS_MEMORY_MAX => options.process_memory_max;
    LOG_ENGINE => options.log_engine;
    SEGMENT_BYTES => options.segment_bytes;
    SNAPSHOT_LOG_BYTES => options.snapshot_log_bytes;
    LOG_KEPT_BYTES_MAX => options.log_kept_bytes_max;
    SNAPSHOT_SEND_BYTES_PER_SECOND => options.snapshot_send_bytes_per_second;
    ARCHIVE as Archive => options.archive;
    ARCHIVE_ENDPOINT as Endpoint => options.archive_endpoint;
    ARCHIVE_REGION as Region => options.archive_region;
    ARCHIVE_CREDENTIALS_FILE as File => options.archive_credentials_file;
    ARCHIVE_INSTANCE_CREDENTIALS => options.archive_instance_credentials;
    ARCHIVE_CA_CERT_FILE as File => options.archive_ca_cert_file;
    ARCHIVE_INTERVAL => options.archive_interval_ms;
    ARCHIVE_SNAPSHOT_INTERVAL => options.archive_snapshot_interval_ms;
    ARCHIVE_RETENTION => options.archive_retention_ms;
    RESTORE_FROM as Archive => restore_from;
    RESTORE_TO as Moment => restore_to;
    RESTORE_CLUSTER as ClusterId => restore_cluster;
    FLUSH_HOLD => options.flush_hold_ms;
    LOG_HOLD_BYTES_MAX => options.log_hold_bytes_max;
    LOG_LEVEL as Filter => log_level;
    LOG_FORMAT => log_format;
};
