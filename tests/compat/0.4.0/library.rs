fn traits_backup_backup_stream(this: quorate::backup::BackupStream) -> impl Send + Sync + Unpin + std::panic::RefUnwindSafe + std::panic::UnwindSafe { this }
fn call_backup_backup_stream_next_chunk(v0: &mut quorate::backup::BackupStream) -> impl Future<Output = std::io::Result<Option<bytes::Bytes>>> + Send { <quorate::backup::BackupStream>::next_chunk(v0) }
fn call_node_stream_backup(v0: &quorate::Node) -> impl Future<Output = Result<quorate::backup::BackupStream, quorate::admin::Refusal>> + Send { <quorate::Node>::stream_backup(v0) }
