"""The metrics that our servers export under etcd's names."""

ETCD_SERIES = {
    "etcd_disk_wal_fsync_duration_seconds_bucket": {"le"},
    "etcd_mvcc_db_total_size_in_bytes": set(),
    "etcd_mvcc_db_total_size_in_use_in_bytes": set(),
    "etcd_network_client_grpc_received_bytes_total": set(),
    "etcd_network_client_grpc_sent_bytes_total": set(),
    "etcd_network_peer_received_bytes_total": {"From"},
    "etcd_network_peer_round_trip_time_seconds_bucket": {"To", "le"},
    "etcd_network_peer_sent_bytes_total": {"To"},
    "etcd_network_peer_sent_failures_total": {"To"},
    "etcd_server_has_leader": set(),
    "etcd_server_leader_changes_seen_total": set(),
    "etcd_server_proposals_applied_total": set(),
    "etcd_server_proposals_committed_total": set(),
    "etcd_server_proposals_failed_total": set(),
    "etcd_server_proposals_pending": set(),
    "etcd_server_quota_backend_bytes": set(),
    "grpc_server_handled_total": {"grpc_type", "grpc_service", "grpc_method", "grpc_code"},
    "grpc_server_handling_seconds_bucket": {"grpc_type", "grpc_service", "grpc_method", "le"},
    "grpc_server_started_total": {"grpc_type", "grpc_service", "grpc_method"},
    "process_resident_memory_bytes": set(),
}
"""The series that etcd's dashboard and alert rules use, with their labels: contrib/mixin of etcd's repository, releases
3.5 and 3.6. ``etcd_disk_backend_commit_duration_seconds`` is missing, since there is no such backend here.
"""
