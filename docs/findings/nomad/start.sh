cat > /tmp/nomad.hcl <<END
data_dir             = "/nomad/data"
bind_addr            = "0.0.0.0"
disable_update_check = true
limits { http_max_conns_per_client = 0 }
autopilot { cleanup_dead_servers = false }
consul {
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}
server {
  enabled                 = true
  bootstrap_expect        = 3
  num_schedulers          = 1
  raft_multiplier         = 1
  raft_snapshot_threshold = $SNAPSHOT_THRESHOLD
  raft_snapshot_interval  = "$SNAPSHOT_INTERVAL"
  raft_trailing_logs      = $TRAILING_LOGS
  server_join {
    retry_join     = ["nomad1", "nomad2", "nomad3"]
    retry_interval = "1s"
  }
}
END
exec nomad agent -config /tmp/nomad.hcl
