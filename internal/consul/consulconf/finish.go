package consulconf

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/uuid"
)

// Errors that are returned with a hint.
var (
	// ErrPlaintext means that an attacker on the network could read and modify the traffic between
	// agents.
	ErrPlaintext = fault.New(fault.Invalid, "this agent would send unencrypted traffic to other hosts")
	// ErrNoDataDir means that data_dir is missing.
	ErrNoDataDir = fault.New(fault.Invalid, "data_dir cannot be empty")
)

// finish derives the configuration from the settings and validates it.
func (r *reader) finish(o Options) (*Result, error) {
	acl, err := r.acls(o)
	if err != nil {
		return nil, err
	}
	s := r.settings
	scratch := ""
	if s.dev {
		scratch = o.Scratch
		r.applyDevMode(s, scratch)
	}
	c := config.ConsulAgent()
	c.Name = cmp.Or(s.nodeName, c.Name)
	c.DataDir = s.dataDir
	c.Seal.KEK, c.SkipEntry, c.Audit.To = s.sealKEK, s.skipEntry, s.auditTo
	c.Listen.AdminSocket = s.adminSocket
	a := c.Consul
	a.ACL = acl
	if len(s.auditTo) > 0 && !s.server {
		return nil, errors.New("-audit-to requires server mode: only servers have an audit log")
	}
	if c.Audit.Prefixes = s.auditPrefixes; len(s.auditPrefixes) > 0 && !s.server {
		return nil, errors.New("-audit-prefix requires server mode: servers record the requests that client agents forward")
	}
	if _, err := c.Audit.Targets(); err != nil {
		return nil, err
	}
	if s.udpAnswers < 1 {
		return nil, fmt.Errorf("dns_config.udp_answer_limit must be > 0, not %d", s.udpAnswers)
	}
	for _, step := range []func(*settings, *config.Config, Options) error{
		r.identity, r.names, r.bootstrapMode, r.addresses, r.console, r.federation, r.join, r.tls, r.logging, r.raft, r.autopilot, r.definitions, r.plaintext, r.gossipVerification, r.telemetry, r.warnMissingPrerequisites,
	} {
		if err := step(s, c, o); err != nil {
			return nil, err
		}
	}
	a.Scripts, a.LocalScripts, a.ChecksWithTLS = s.scripts, s.scripts || s.localScripts, s.checksWithTLS
	a.PidFile, a.OnlyPassing, a.NodeTTL, a.ServiceTTL = s.pidFile, s.onlyPassing, s.nodeTTL, s.serviceTTL
	a.RecursorTime, a.AddressLimit, a.OmitMetaTXT, a.SOA = s.recursorTime, s.addressLimit, !s.nodeTexts, s.soa
	a.UDPAnswers, a.TaggedAddresses = s.udpAnswers, s.taggedAddresses
	a.MaxStale, a.Truncate, a.UpdateInterval, a.Connect, a.ConnectID = s.maxStale, s.truncate, s.updateInterval, s.connect, s.connectID
	a.LeaveOnTerm, a.LeaveOnInt, a.Rejoin = !s.server, !s.server, s.rejoin
	if s.leaveOnTerm != nil {
		a.LeaveOnTerm = *s.leaveOnTerm
	}
	if s.skipLeaveOnInt != nil {
		a.LeaveOnInt = !*s.skipLeaveOnInt
	}
	return &Result{Config: c, Warnings: r.warnings, Scratch: scratch}, nil
}

// applyDevMode applies the settings for a development server (-dev).
func (r *reader) applyDevMode(s *settings, scratch string) {
	if s.dataDir != "" && s.dataDir != imageDataDir {
		r.warn("", "data_dir has no effect with -dev: all data is removed when the agent exits")
	}
	s.dataDir = filepath.Join(scratch, "data")
	s.server, s.bootstrap, s.bootstrapExpect = true, true, 0
	if !r.written["bind_addr"] {
		s.bind = "127.0.0.1"
	}
}

// warnMissingPrerequisites warns about keys that have no effect because a key that they depend on
// is missing.
func (r *reader) warnMissingPrerequisites(s *settings, c *config.Config, _ Options) error {
	if acl := s.acl.config(); s.autoEncrypt.tls && !s.server && s.encrypt == "" && !acl.Enabled && len(acl.Tokens) == 0 {
		r.warn("auto_encrypt.tls", "auto_encrypt.tls: without a gossip key or an ACL token, this agent gets a certificate only after `holdfast consul tls host approve`")
	}
	for _, k := range []struct {
		name, needs string
		has         bool
	}{
		{"log_rotate_bytes", "log_file", s.logFile != ""},
		{"log_rotate_max_files", "log_file and log_rotate_bytes", s.logFile != "" && s.logRotateBytes > 0},
		{"syslog_facility", "enable_syslog", s.syslog},
		{"enable_agent_tls_for_checks", "tls.https.cert_file or tls.https.ca_file", !s.checksWithTLS || c.Consul.HTTPSFiles.Given()},
	} {
		if r.written[k.name] && !k.has {
			r.warn(k.name, fmt.Sprintf("%s has no effect without %s", k.name, k.needs))
		}
	}
	return nil
}

// telemetry validates the metrics settings and copies them to the configuration.
func (r *reader) telemetry(s *settings, c *config.Config, _ Options) error {
	m := s.metrics
	if m.retention < 0 {
		return fmt.Errorf("telemetry.prometheus_retention_time cannot be negative: %s", m.retention)
	}
	t := config.Telemetry{Prefix: m.prefix, DisableHostname: m.disableHostname, OnlyAllowed: !m.others, Retention: m.retention}
	for _, rule := range m.filter {
		if name, ok := strings.CutPrefix(rule, "+"); ok {
			t.Allowed = append(t.Allowed, name)
		} else if name, ok := strings.CutPrefix(rule, "-"); ok {
			t.Blocked = append(t.Blocked, name)
		} else {
			r.warn("telemetry.prefix_filter", fmt.Sprintf("telemetry.prefix_filter: the rule %q has no effect: it must begin with + or -", rule))
		}
	}
	c.Consul.Telemetry = t
	return nil
}

func (r *reader) names(s *settings, c *config.Config, _ Options) error {
	word := regexp.MustCompile(`^[a-zA-Z0-9_-]+$`)
	host := regexp.MustCompile(`^[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*$`)
	a := c.Consul
	a.Datacenter = strings.ToLower(s.datacenter)
	switch {
	case s.dataDir == "" && len(r.skipped) > 0:
		return ErrNoDataDir.WithHint("set data_dir in a configuration file, or pass -data-dir PATH. Only .json and .hcl files are loaded from a directory; skipped files: %q", r.skipped)
	case s.dataDir == "":
		return ErrNoDataDir.WithHint("set data_dir in a configuration file, or pass -data-dir PATH")
	case !word.MatchString(a.Datacenter):
		return fmt.Errorf("datacenter can only contain lowercase alphanumeric, - or _ characters: %q", s.datacenter)
	case s.nodeID != "" && !uuid.Valid(s.nodeID):
		return fmt.Errorf("node_id %q is not a valid UUID", s.nodeID)
	case strings.TrimSpace(c.Name) == "":
		return errors.New("node_name cannot be empty")
	}
	if !host.MatchString(c.Name) {
		r.warn("", fmt.Sprintf("node name %q is not a valid host name: it will not be discoverable via DNS", c.Name))
	}
	for k, v := range s.nodeMeta {
		if k == "" || len(k) > 128 || len(v) > 512 || strings.HasPrefix(k, "consul-") || !word.MatchString(k) {
			return fmt.Errorf("node_meta %q: a key must be at most 128 letters, digits, - or _ and must not begin with consul-; a value must be at most 512 bytes", k)
		}
	}
	a.NodeID, a.NodeMeta = strings.ToLower(s.nodeID), s.nodeMeta
	a.Domain, a.AltDomain = strings.Trim(s.domain, "."), strings.Trim(s.altDomain, ".")
	return nil
}

func (r *reader) bootstrapMode(s *settings, c *config.Config, _ Options) error {
	switch {
	case s.bootstrap && !s.server:
		return errors.New("bootstrap requires server mode")
	case s.forceNewCluster && !s.server:
		return errors.New("-force-new-cluster requires server mode")
	case s.bootstrapExpect != 0 && !s.server:
		return errors.New("bootstrap_expect requires server mode")
	case s.bootstrap && s.bootstrapExpect > 1:
		return errors.New("bootstrap and bootstrap_expect cannot be used together")
	case s.bootstrapExpect < 0:
		return fmt.Errorf("bootstrap_expect cannot be %d", s.bootstrapExpect)
	}
	a := c.Consul
	a.Server, a.Bootstrap, a.Expect = s.server, s.bootstrap || s.bootstrapExpect == 1, s.bootstrapExpect
	c.Bootstrap.ForceNewCluster, c.TLS.CloseExpired = s.forceNewCluster, s.closeExpired
	if a.Bootstrap {
		a.Expect = 0
	}
	if s.bootstrapExpect == 2 {
		r.warn("", "bootstrap_expect=2: a cluster of two servers cannot tolerate a server failure")
	}
	return nil
}

func (r *reader) logging(s *settings, c *config.Config, _ Options) error {
	switch l := strings.ToLower(s.logLevel); l {
	case "trace", "debug":
		c.Log.Level = "debug"
	case "info", "warn":
		c.Log.Level = l
	case "err", "error":
		c.Log.Level = "error"
	default:
		return fmt.Errorf("log_level %q: expected trace, debug, info, warn or err", s.logLevel)
	}
	if s.logJSON {
		c.Log.Format = "json"
	}
	if s.logFile != "" {
		name := s.logFile
		if strings.HasSuffix(name, "/") {
			name += "holdfast.log"
		}
		c.Log.Outputs = append(c.Log.Outputs, name)
		if s.logRotateBytes > 0 {
			c.Log.Rotate = true
			c.Log.Rotation = fmt.Sprintf(`{"maxsize": %d, "maxage": 0, "maxbackups": %d, "localtime": false, "compress": false}`,
				(s.logRotateBytes+1<<20-1)>>20, max(s.logRotateMax, 0))
		}
	}
	if s.syslog {
		c.Log.Syslog = strings.ToUpper(s.syslogFacility)
	}
	return nil
}

func (r *reader) raft(s *settings, c *config.Config, _ Options) error {
	if s.raftMultiplier < 0 || s.raftMultiplier > 10 {
		return fmt.Errorf("performance.raft_multiplier cannot be %d: use 1 to 10, or 0 for the default", s.raftMultiplier)
	}
	c.Raft.Heartbeat *= userfile.Duration(max(s.raftMultiplier, 1))
	c.Raft.Election *= userfile.Duration(max(s.raftMultiplier, 1))
	c.Raft.MaxLearners = 8 // the number of servers that can join concurrently
	a := c.Consul
	if !a.Server {
		return nil
	}
	scheme := "http"
	if a.RPCFiles.Given() {
		scheme = "https"
	}
	var err error
	if c.Listen.Peer, err = config.ParseURLs(scheme + "://" + a.RPC); err != nil {
		return err
	}
	c.Advertise.Host = a.Host
	c.Advertise.Peer, err = config.ParseURLs(scheme + "://" + net.JoinHostPort(a.Host, strconv.Itoa(a.RPCPort)))
	return err
}

// plaintext returns an error if an attacker on the network could read and modify the agent's
// traffic.
func (r *reader) plaintext(s *settings, c *config.Config, o Options) error {
	a := c.Consul
	a.AllowPlaintext = s.allowPlaintext
	if s.allowPlaintext {
		a.GossipSealed = a.Identity != ""
		return nil
	}
	reachable := func(host string) bool {
		ip, err := netip.ParseAddr(host)
		return err != nil || !ip.IsLoopback()
	}
	var clear []string
	gossip, _, _ := net.SplitHostPort(a.Gossip)
	if a.Identity != "" { // the cluster supplies the gossip key and the certificate
		a.GossipSealed = true
	} else if reachable(a.Bind) || reachable(a.Host) || reachable(gossip) {
		a.GossipSealed = true
		if a.GossipKey == "" && !hasKeyring(s.dataDir, o) {
			clear = append(clear, "gossip on "+a.Gossip+" (set encrypt to a key from `holdfast consul keygen`)")
		}
		plain := !a.AutoEncrypt.TLS && (!a.RPCFiles.Given() || a.Server && a.RPCFiles.CertFile == "")
		if a.RPCSealed = plain && hasIssuedKey(s.dataDir, o); plain && !a.RPCSealed {
			clear = append(clear, "RPC (set ca_file, cert_file, key_file, verify_incoming and verify_outgoing)")
		}
	}
	for _, u := range a.HTTP {
		if addr, ok := strings.CutPrefix(u, "http://"); ok {
			if host, _, err := net.SplitHostPort(addr); err != nil || reachable(host) {
				clear = append(clear, "the HTTP API on "+addr+" (keep it on 127.0.0.1 and use ports.https for remote clients)")
			}
		}
	}
	if len(clear) == 0 {
		return nil
	}
	if o.Image && s.dev { // a container's published port cannot reach a listener on 127.0.0.1
		r.warn("", "in the container image, -dev implies -insecure-allow-plaintext")
		a.AllowPlaintext, a.GossipSealed, a.RPCSealed = true, false, false
		return nil
	}
	return ErrPlaintext.WithHint("enable encryption for %s. Alternatively, bind all listeners to 127.0.0.1, or pass -insecure-allow-plaintext. "+
		"To move a plaintext cluster to TLS without an outage, start its agents with that flag and run `holdfast consul tls migrate`", strings.Join(clear, "; "))
}

// hasKeyring reports whether an agent has run in the data directory before. A previously used
// directory may contain a gossip key, which only the agent can decrypt or import from Consul.
func hasKeyring(dataDir string, o Options) bool {
	has := func(dir, name string) bool {
		entries, err := o.ReadDir(dir)
		return err == nil && slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == name })
	}
	return has(dataDir, layout.Keyring) || has(filepath.Join(dataDir, "serf"), "local.keyring")
}
