package consulconf

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// flagSpec describes a command-line flag.
type flagSpec struct {
	name, what string                             // what is the help text; defaults to the key's description
	key        string                             // the configuration key that the flag sets
	on         bool                               // boolean flag that needs no value
	set        func(r *reader, text string) error // nil if Parse handles the flag itself
}

// text returns a string flag that sets key. number and on do the same for integer and boolean
// flags.
func text(name, key, what string) flagSpec {
	return flagSpec{name: name, key: key, what: what, set: func(r *reader, v string) error { return r.flag(name, key, v) }}
}

func number(name, key, what string) flagSpec {
	return flagSpec{name: name, key: key, what: what, set: func(r *reader, v string) error {
		if _, err := strconv.Atoi(v); err != nil {
			return fmt.Errorf("-%s: %q is not a number", name, v)
		}
		return r.flag(name, key, json.Number(v))
	}}
}

func on(name, key, what string) flagSpec {
	return flagSpec{name: name, key: key, what: what, on: true, set: func(r *reader, v string) error {
		b, err := strconv.ParseBool(v)
		if err != nil {
			return fmt.Errorf("-%s: invalid boolean value %q", name, v)
		}
		return r.flag(name, key, b)
	}}
}

// flags returns all flags.
func flags() []flagSpec { return slices.Concat(commonFlags(), keyFlags(), ownFlags()) }

func commonFlags() []flagSpec {
	return []flagSpec{
		{name: "config-file", what: "a Consul configuration file in JSON or HCL; may be repeated, and later files take precedence"},
		{name: "config-dir", what: "a directory of configuration files (*.json, *.hcl), read in alphabetical order"},
		{name: "config-format", what: "the format of all configuration files, json or hcl; default: determined by the file extension"},
		{name: "hcl", what: "an HCL configuration fragment, applied after the files; may be repeated"},
		{name: "dev", on: true, what: "run a single development server on 127.0.0.1, with a temporary data directory that is removed on exit", set: func(r *reader, v string) (err error) {
			r.settings.dev, err = strconv.ParseBool(v)
			return err
		}},
		text("node", "node_name", "the node name of this agent"),
		text("node-id", "node_id", "the node's UUID"),
		text("datacenter", "datacenter", "the datacenter name"),
		text("data-dir", "data_dir", "the data directory"),
		text("bind", "bind_addr", "the IP address to bind for gossip and RPC"),
		text("advertise", "advertise_addr", "the IP address to advertise to other agents"),
		text("client", "client_addr", "the addresses to bind for HTTP, HTTPS and DNS"),
		text("domain", "domain", "the DNS domain to serve"),
		text("encrypt", "encrypt", "the base64-encoded gossip key; required only on the first start (prefer a configuration file, because command-line arguments are visible to other users)"),
		text("join", "start_join", "the address of an agent to join"),
		text("retry-join", "retry_join", "the address of an agent to join; failed attempts are retried"),
		text("pid-file", "pid_file", "the file to write the process ID to at startup"),
		text("log-level", "log_level", "the log level: trace, debug, info, warn or err"),
		text("log-file", "log_file", "also log to this file"),
		text("recursor", "recursors", "an upstream DNS server for other domains"),
		number("bootstrap-expect", "bootstrap_expect", "the number of servers to wait for before bootstrapping the cluster"),
		number("http-port", "ports.http", "the HTTP API port"),
		number("https-port", "ports.https", "the HTTPS API port"),
		number("dns-port", "ports.dns", "the DNS port"),
		number("serf-lan-port", "ports.serf_lan", "the gossip port"),
		number("server-port", "ports.server", "the RPC and replication port"),
		text("retry-interval", "retry_interval", "the time between join attempts"),
		on("server", "server", "run as a server, which holds a replica of the cluster state"),
		on("bootstrap", "bootstrap", "bootstrap a single-server cluster if this server has no data"),
		on("syslog", "enable_syslog", "also log to the local syslog"),
		on("log-json", "log_json", "log one JSON object per line"),
		on("enable-script-checks", "enable_script_checks", "allow script checks; any client that can register a check can then run arbitrary programs on this host"),
		on("enable-local-script-checks", "enable_local_script_checks", "allow script checks only in this agent's configuration files"),
		on("disable-host-node-id", "disable_host_node_id", "accepted for compatibility; the node ID is always random"),
	}
}

// keyFlags returns the flags that use their key's description as help text.
func keyFlags() []flagSpec {
	return []flagSpec{
		text("advertise-wan", "advertise_addr_wan", ""),
		text("allow-write-http-from", "http_config.allow_write_http_from", ""),
		text("alt-domain", "alt_domain", ""),
		on("auto-reload-config", "auto_reload_config", ""),
		number("check_output_max_size", "check_output_max_size", ""),
		text("default-query-time", "default_query_time", ""),
		on("disable-keyring-file", "disable_keyring_file", ""),
		number("grpc-port", "ports.grpc", ""),
		number("grpc-tls-port", "ports.grpc_tls", ""),
		text("join-wan", "start_join_wan", ""),
		text("log-rotate-bytes", "log_rotate_bytes", ""),
		text("log-rotate-duration", "log_rotate_duration", ""),
		number("log-rotate-max-files", "log_rotate_max_files", ""),
		text("max-query-time", "max_query_time", ""),
		on("non-voting-server", "non_voting_server", ""),
		text("partition", "partition", ""),
		text("primary-gateway", "primary_gateways", ""),
		number("protocol", "protocol", ""),
		number("raft-protocol", "raft_protocol", ""),
		on("read-replica", "read_replica", ""),
		on("rejoin", "rejoin_after_leave", ""),
		text("retry-interval-wan", "retry_interval_wan", ""),
		text("retry-join-wan", "retry_join_wan", ""),
		number("retry-max", "retry_max", ""),
		number("retry-max-wan", "retry_max_wan", ""),
		text("segment", "segment", ""),
		text("serf-lan-allowed-cidrs", "serf_lan_allowed_cidrs", ""),
		text("serf-lan-bind", "serf_lan", ""),
		text("serf-wan-allowed-cidrs", "serf_wan_allowed_cidrs", ""),
		text("serf-wan-bind", "serf_wan", ""),
		number("serf-wan-port", "ports.serf_wan", ""),
		text("token-dirs", "token_dirs", ""),
		on("ui", "ui_config.enabled", ""),
		text("ui-content-path", "ui_config.content_path", ""),
		text("ui-dir", "ui_dir", ""),
	}
}

// ownFlags returns the flags with special syntax and the Holdfast-specific flags.
func ownFlags() []flagSpec {
	return []flagSpec{
		{name: "node-meta", key: "node_meta", what: "node metadata as KEY:VALUE; may be repeated", set: func(r *reader, v string) error {
			k, val, ok := strings.Cut(v, ":")
			if !ok {
				return fmt.Errorf("-node-meta %q: expected KEY:VALUE", v)
			}
			return r.flag("node-meta", "node_meta", map[string]any{k: val})
		}},
		{name: "identity", what: "Holdfast only: the directory from `holdfast consul enroll`, which connects a client agent to a cluster of `holdfast server`", set: func(r *reader, v string) error {
			r.settings.identity = v
			return nil
		}},
		{name: "seal-kek", what: "Holdfast only: the location of the key encryption key (KEK) for the data directory (default: file:DATA_DIR.kek; required on a server whose data directory is a mount point)", set: func(r *reader, v string) error {
			r.settings.sealKEK = v
			return nil
		}},
		{name: "admin-socket", what: "Holdfast only: the path of a Unix socket on which root and the agent's user can run `holdfast seal` while the agent is running (default: off)", set: func(r *reader, v string) error {
			r.settings.adminSocket = v
			return nil
		}},
		{name: "skip-entry", what: "Holdfast only: the log entry to skip, as INDEX:HASH; if applying an entry crashes the servers, restart each server once with this flag", set: func(r *reader, v string) error {
			r.settings.skipEntry = v
			return nil
		}},
		{name: "force-new-cluster", on: true, what: "Holdfast only, for servers: create a new cluster from this server's data after permanent loss of quorum. The flag takes effect only once. Startup fails if another server is reachable", set: func(r *reader, v string) (err error) {
			r.settings.forceNewCluster, err = strconv.ParseBool(v)
			return err
		}},
		{name: "audit-prefix", what: "Holdfast only, for servers: record reads and writes of the KV entries with this prefix in the audit log, without their values; may be repeated", set: func(r *reader, v string) error {
			r.settings.auditPrefixes = append(r.settings.auditPrefixes, v)
			return nil
		}},
		{name: "audit-to", what: "Holdfast only, for servers: stream the audit log to syslog:, syslog+tls://HOST:PORT, file:///PATH or https://HOST/PATH; may be repeated", set: func(r *reader, v string) error {
			r.settings.auditTo = append(r.settings.auditTo, v)
			return nil
		}},
		{name: "ui-url", what: "Holdfast only: an address under which browsers reach this agent through a DNS name or a reverse proxy, such as https://consul.example.com; may be repeated", set: (*reader).addBrowserURL},
		{name: "close-expired-connections", on: true, what: "Holdfast only: close a client's connections when its certificate expires", set: func(r *reader, v string) (err error) {
			r.settings.closeExpired, err = strconv.ParseBool(v)
			return err
		}},
		{name: "insecure-allow-plaintext", on: true, what: "Holdfast only: allow unencrypted gossip, RPC and HTTP on addresses that other hosts can reach", set: func(r *reader, v string) (err error) {
			r.settings.allowPlaintext, err = strconv.ParseBool(v)
			return err
		}},
	}
}

// flag sets the key of a flag as if the key appeared in a final configuration file.
func (r *reader) flag(name, key string, v any) error {
	if err := errors.Join(r.applyKey(key, v)...); err != nil {
		return fmt.Errorf("-%s: %w", name, err)
	}
	return nil
}
