package config

import (
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/base/userfile"
)

const maxElection = 50 * time.Second

// These errors use etcd's messages, which users and tests rely on.
var (
	ErrConflictingBootstrap = errors.New(`multiple discovery or bootstrap flags are set. Choose one of "initial-cluster", "discovery" or "discovery-srv"`)
	ErrNoAdvertiseClient    = errors.New("--advertise-client-urls is required when --listen-client-urls is set explicitly")
)

// Validate returns an error if c is invalid, using etcd's message where etcd has an equivalent
// error. Warnings do not prevent startup.
func (c *Config) Validate() (warnings []string, err error) {
	warnings, err = c.validate()
	switch {
	case c.file == nil:
		return warnings, err
	case err != nil:
		return warnings, c.file.locate(err)
	}
	return append(c.file.warnings(), warnings...), nil
}

func (c *Config) validate() (warnings []string, err error) {
	if err := c.validateAddresses(); err != nil {
		return nil, err
	}
	if c.Mode == ModeServer {
		if err := c.validateServer(); err != nil {
			return nil, err
		}
		if err := c.Advertise.validateNames(); err != nil {
			return nil, err
		}
		if given := c.Advertise.Host; given != "" {
			host, err := plainHost(given)
			if err != nil {
				return nil, err
			}
			if c.Advertise.Host = host; host == "" {
				warnings = append(warnings, "advertise.host: other hosts cannot connect to 0.0.0.0 or ::; using this host's first address instead")
			} else if host != given {
				warnings = append(warnings, "advertise.host takes a name or address without a scheme or port; using "+host+" with the ports of the listen URLs, or of advertise.client and advertise.peer")
			}
			warnings = append(warnings, c.unadvertised()...)
		}
	} else if warnings, err = c.validateEtcd(); err != nil {
		return warnings, err
	}
	for _, check := range []func() error{c.validateListen, c.validateRaft, c.validateTLS, c.validateTracing, c.validateAdmin, c.validateRest} {
		if err := check(); err != nil {
			return warnings, err
		}
	}
	if !c.Raft.StrictReconfig {
		warnings = append(warnings, "strict-reconfig-check is off; a membership change can break quorum")
	}
	if _, err := strconv.ParseInt(c.Compaction.Retention, 10, 64); err != nil && c.Compaction.Retention != "" && c.Compaction.Mode == "revision" {
		warnings = append(warnings, "auto-compaction-retention is a duration, which revision mode interprets as one revision per nanosecond, as etcd does; specify a number of revisions or use periodic mode")
	}
	return warnings, nil
}

// maxAdvertisedNames leaves room for a member's other names among the 32 of a join request.
const maxAdvertisedNames = 20

func (a Advertise) validateNames() error {
	if len(a.Names) > maxAdvertisedNames {
		return fmt.Errorf("advertise.names: the list has more than %d names", maxAdvertisedNames)
	}
	for _, name := range a.Names {
		if host, _ := plainHost(name); host == "" || host != name {
			return fmt.Errorf("advertise.names: %q is not a DNS name or an IP address without a scheme, port or trailing dot", name)
		}
	}
	return nil
}

// validateAddresses rejects mistyped IP addresses, which would otherwise be treated as host names.
func (c *Config) validateAddresses() error {
	all := []string{c.Advertise.Host, c.Listen.DNS, c.Listen.Gossip, c.Bootstrap.InitialCluster, c.Tracing.Endpoint}
	for _, urls := range []URLs{c.Advertise.Client, c.Advertise.Peer, c.Listen.Client, c.Listen.HTTP, c.Listen.Metrics, c.Listen.Peer, c.Listen.Public, c.Listen.Consul, c.Listen.PKI, c.Listen.Probe} {
		all = append(all, urls.String())
	}
	return userfile.CheckHost(strings.Join(slices.Concat(all, c.Advertise.Names, c.Audit.To, c.Bootstrap.Discovery.Endpoints), ","))
}

// unadvertised warns about listen URLs that are bound to a specific address, because that address
// is advertised instead of Advertise.Host.
func (c *Config) unadvertised() (warnings []string) {
	host := c.Advertise.Host
	for _, side := range []struct {
		name              string
		listen, advertise URLs
	}{{"client", c.Listen.Client, c.Advertise.Client}, {"peer", c.Listen.Peer, c.Advertise.Peer}} {
		advertises := func(u url.URL) bool {
			ip := net.ParseIP(u.Hostname())
			return ip == nil || ip.IsUnspecified() || ip.Equal(net.ParseIP(host))
		}
		if host == "" || len(side.advertise) > 0 || slices.ContainsFunc(side.listen, advertises) {
			continue
		}
		warnings = append(warnings, fmt.Sprintf("--advertise-host %s is not the advertised %s address, because --listen-%[2]s is bound to a specific address; %[3]s is advertised instead. "+
			"To advertise %[1]s, listen on 0.0.0.0 or add `advertise: {%[2]s: \"https://%[4]s\"}` to the --config file",
			host, side.name, side.listen, net.JoinHostPort(host, side.listen[0].Port())))
	}
	return warnings
}

func (c *Config) validateServer() error {
	if err := c.Site().Validate(); err != nil {
		return err
	}
	if _, _, err := c.Seal.Source(); err != nil && c.Seal.KEK != "" {
		return err
	}
	for _, l := range []struct {
		key  string
		urls URLs
	}{{"listen.client", c.Listen.Client}, {"listen.http", c.Listen.HTTP}, {"listen.peer", c.Listen.Peer}, {"listen.public", c.Listen.Public}, {"listen.consul", c.Listen.Consul}} {
		for _, u := range l.urls {
			if !Secure(u) {
				return fmt.Errorf("%s: %s is plaintext; holdfast server serves TLS only (use https or unixs, or `holdfast etcd` for a plaintext drop-in)", l.key, u.String())
			}
		}
	}
	for _, u := range c.Listen.Metrics {
		if !Secure(u) && !Loopback(u) {
			return fmt.Errorf("listen.metrics: %s is plaintext and reachable from other hosts; use https or a loopback address", u.String())
		}
	}
	if i := slices.IndexFunc(c.Listen.PKI, func(u url.URL) bool { return u.Scheme != "http" }); i >= 0 {
		return fmt.Errorf("listen.pki: %s is not http://ADDRESS:PORT; clients fetch CRLs and OCSP responses over plain HTTP and verify their signatures", c.Listen.PKI[i].String())
	}
	if i := slices.IndexFunc(c.Listen.Probe, func(u url.URL) bool { return u.Scheme != "http" }); i >= 0 {
		return fmt.Errorf("listen.probe: %s is not http://ADDRESS:PORT; a member answers probes before it has a certificate", c.Listen.Probe[i].String())
	}
	for key, at := range map[string]string{"listen.dns": c.Listen.DNS, "listen.gossip": c.Listen.Gossip} {
		if at == "" {
			continue
		}
		host, port, err := net.SplitHostPort(at)
		if n, nerr := strconv.ParseUint(port, 10, 16); err != nil || nerr != nil || n == 0 || host != "" && net.ParseIP(host) == nil {
			return fmt.Errorf("%s: %q is not ADDRESS:PORT", key, at)
		}
	}
	for name, urls := range c.Listen.CFSSL {
		if len(urls) == 0 || slices.ContainsFunc(urls, func(u url.URL) bool { return u.Scheme != "https" }) {
			return fmt.Errorf("listen.cfssl.%s: %q is not a list of https URLs", name, urls.String())
		}
	}
	if len(c.Listen.Client) == 0 || len(c.Listen.Peer) == 0 {
		return errors.New("listen.client and listen.peer must not be empty")
	}
	if c.Cluster.Listed() && len(c.Listen.Public) == 0 {
		return errors.New("cluster.members requires listen.public, where the members query each other")
	}
	return c.Cluster.Validate()
}

func (c *Config) validateEtcd() (warnings []string, err error) {
	if len(c.Listen.HTTP) == 0 {
		warnings = append(warnings, "Running http and grpc server on single port. This is not recommended for production.")
	}
	if c.Bootstrap.State != "new" && c.Bootstrap.State != "existing" {
		return warnings, fmt.Errorf("unexpected clusterState %q", c.Bootstrap.State)
	}
	if err := c.validateDiscovery(); err != nil {
		return warnings, err
	}
	if c.Mode == ModeEtcd && (len(c.Listen.Client) == 0 || len(c.Listen.Peer) == 0) {
		return warnings, errors.New("--listen-client-urls and --listen-peer-urls must each contain at least one URL")
	}
	if len(c.Listen.Client) > 0 && len(c.Advertise.Client) == 0 {
		return warnings, ErrNoAdvertiseClient
	}
	if c.Name == DefaultName {
		warnings = append(warnings, "it isn't recommended to use default name, please set a value for --name. Note that etcd might run into issue when multiple members have the same default name")
	}
	return append(warnings, c.ignoredTLS()...), nil
}

// ignoredTLS returns warnings about TLS settings that have no effect on plaintext URLs, using
// etcd's messages where they exist.
func (c *Config) ignoredTLS() (warnings []string) {
	for _, side := range []struct {
		name, prefix, scheme string
		crl                  string
		urls                 URLs
		files                TLSFiles
	}{
		{"client", "", "http or unix", "--client-crl-file", slices.Concat(c.Listen.Client, c.Listen.HTTP), c.TLS.Client},
		{"peer", "peer-", "HTTP", "--peer-crl-file", c.Listen.Peer, c.TLS.Peer},
	} {
		for _, u := range side.urls {
			if Secure(u) {
				continue
			}
			warn := func(while, ignored string) {
				warnings = append(warnings, fmt.Sprintf("scheme is %s while %s; ignoring %s (%s-url %s)", side.scheme, while, ignored, side.name, u.String()))
			}
			if side.files.Given() {
				warn("key and cert files are present", "key and cert files")
			}
			if side.files.ClientCertAuth {
				warn("--"+side.prefix+"client-cert-auth is enabled", "client cert auth for this URL")
			}
			if names := side.files.restrictingFlags(side.prefix, side.crl); len(names) > 0 {
				warn(strings.Join(names, ", ")+" is set", "it for this URL, where clients need no certificate")
			}
		}
	}
	return warnings
}

// restrictingFlags returns the names of the flags that are set and that restrict which certificates
// are accepted.
func (t TLSFiles) restrictingFlags(prefix, crl string) (names []string) {
	cn, hostname := allowFlags(prefix)
	for _, f := range []struct {
		name  string
		given bool
	}{
		{"--" + prefix + "trusted-ca-file", t.TrustedCAFile != ""}, {crl, t.CRLFile != ""},
		{cn, len(t.AllowedCNs) > 0}, {hostname, len(t.AllowedHostnames) > 0},
	} {
		if f.given {
			names = append(names, f.name)
		}
	}
	return names
}

// allowFlags returns the names of the allowed-CN and allowed-hostname flags for clients or peers.
// etcd uses a different prefix for the client flags.
func allowFlags(prefix string) (cn, hostname string) {
	if prefix == "" {
		prefix = "client-"
	}
	return "--" + prefix + "cert-allowed-cn", "--" + prefix + "cert-allowed-hostname"
}

func (c *Config) validateDiscovery() error {
	d := c.Bootstrap.Discovery
	set := 0
	for _, is := range []bool{c.Bootstrap.InitialCluster != "", c.Bootstrap.SRVDomain != "", len(d.Endpoints) > 0} {
		if is {
			set++
		}
	}
	if set > 1 {
		return ErrConflictingBootstrap
	}
	if (d.Token != "") != (len(d.Endpoints) > 0) {
		return errors.New("both --discovery-token and --discovery-endpoints must be set")
	}
	if slices.ContainsFunc(d.Endpoints, func(s string) bool { return strings.TrimSpace(s) == "" }) {
		return errors.New("--discovery-endpoints must not contain empty endpoints")
	}
	return nil
}

func (c *Config) validateListen() error {
	all := []URLs{c.Listen.Peer, c.Listen.Client, c.Listen.HTTP, c.Listen.Metrics, c.Listen.Public, c.Listen.Consul, c.Listen.PKI, c.Listen.Probe}
	for _, urls := range append(all, slices.Collect(maps.Values(c.Listen.CFSSL))...) {
		if err := checkBind(urls); err != nil {
			return err
		}
	}
	if err := checkHosts(c.Advertise.Peer); err != nil {
		return fmt.Errorf(`--initial-advertise-peer-urls %q must be "host:port" (%w)`, c.Advertise.Peer.String(), err)
	}
	if err := checkHosts(c.Advertise.Client); err != nil {
		return fmt.Errorf(`--advertise-client-urls %q must be in the format "host:port", "unix:/path/to/socket" or "unixs:/path/to/socket" (%w)`, c.Advertise.Client.String(), err)
	}
	return nil
}

func (c *Config) validateRaft() error {
	tick, election := time.Duration(c.Raft.Heartbeat).Milliseconds(), time.Duration(c.Raft.Election).Milliseconds()
	switch {
	case tick <= 0:
		return fmt.Errorf("--heartbeat-interval must be >0 (set to %dms)", tick)
	case election <= 0:
		return fmt.Errorf("--election-timeout must be >0 (set to %dms)", election)
	case 5*tick > election:
		return fmt.Errorf("--election-timeout[%vms] should be at least as 5 times as --heartbeat-interval[%vms]", election, tick)
	case time.Duration(c.Raft.Election) > maxElection:
		return fmt.Errorf("--election-timeout[%vms] is too long, and should be set less than %vms", election, maxElection.Milliseconds())
	case c.Raft.MaxLearners < 0:
		return fmt.Errorf("--max-learners must not be negative (set to %d)", c.Raft.MaxLearners)
	}
	return nil
}

func (c *Config) validateTLS() error {
	if least := 5 * c.Raft.Election; c.TLS.StaleTrust != 0 && c.TLS.StaleTrust < least {
		return fmt.Errorf("--stale-trust %s would disconnect clients during every election; use %s or more, or 0 for no limit", c.TLS.StaleTrust, least)
	}
	minimum, maximum, err := c.TLS.Versions()
	if err != nil {
		return err
	}
	if maximum != 0 && minimum > maximum {
		return fmt.Errorf("min version (%s) is greater than max version (%s)", c.TLS.MinVersion, c.TLS.MaxVersion)
	}
	if minimum == tls.VersionTLS13 && len(c.TLS.CipherSuites) > 0 {
		return errors.New("cipher suites cannot be configured when only TLS1.3 is enabled")
	}
	if c.SecuresClients() {
		if err := c.TLS.Client.validate(""); err != nil {
			return err
		}
	}
	peer := c.TLS.Peer
	if !slices.ContainsFunc(c.Listen.Peer, Secure) { // the certificate is still used to dial TLS peers; the other settings have no effect
		peer = TLSFiles{CertFile: peer.CertFile, KeyFile: peer.KeyFile}
	}
	if err := peer.validate("peer-"); err != nil {
		return err
	}
	return c.validateSchemes()
}

// SecuresClients reports whether any client port uses TLS. If none does, the client TLS files have
// no effect.
func (c *Config) SecuresClients() bool {
	return slices.ContainsFunc(slices.Concat(c.Listen.Client, c.Listen.HTTP, c.Listen.Metrics), Secure)
}

func (t TLSFiles) validate(prefix string) error {
	switch {
	case (t.CertFile == "") != (t.KeyFile == ""):
		return fmt.Errorf("--%scert-file and --%skey-file must both be present[key: %v, cert: %v]", prefix, prefix, t.KeyFile, t.CertFile)
	case (t.ClientCertFile == "") != (t.ClientKeyFile == ""):
		return fmt.Errorf("--%sclient-cert-file and --%sclient-key-file must both be present[key: %v, cert: %v]", prefix, prefix, t.ClientKeyFile, t.ClientCertFile)
	case len(t.AllowedCNs) > 0 && len(t.AllowedHostnames) > 0:
		return fmt.Errorf("AllowedCNs and AllowedHostnames are mutually exclusive (cns=%q, hostnames=%q)", t.AllowedCNs, t.AllowedHostnames)
	case t.ClientCertAuth && t.TrustedCAFile == "" && !t.AutoTLS:
		return fmt.Errorf("--%sclient-cert-auth needs --%strusted-ca-file; otherwise, certificates from any public CA would be accepted", prefix, prefix)
	case (len(t.AllowedCNs) > 0 || len(t.AllowedHostnames) > 0 || t.CRLFile != "") && t.TrustedCAFile == "":
		cn, hostname := allowFlags(prefix)
		return fmt.Errorf("%s, %s and the CRL file restrict client certificates and require --%strusted-ca-file", cn, hostname, prefix)
	}
	return nil
}

// validateSchemes returns an error if a URL needs TLS but there is no certificate.
func (c *Config) validateSchemes() error {
	if c.Mode == ModeServer {
		return nil
	}
	client := c.TLS.Client.Given() || c.TLS.Client.AutoTLS
	for _, u := range slices.Concat(c.Listen.Client, c.Listen.HTTP) {
		if Secure(u) && !client {
			return fmt.Errorf("TLS key/cert (--cert-file, --key-file) must be provided for client url %s with HTTPS scheme", u.String())
		}
	}
	for _, u := range c.Listen.Metrics {
		if Secure(u) && !client {
			return errors.New("client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url")
		}
	}
	for _, u := range c.Listen.Peer {
		if Secure(u) && !c.TLS.Peer.Given() && !c.TLS.Peer.AutoTLS {
			return fmt.Errorf("TLS key/cert (--peer-cert-file, --peer-key-file) must be provided for peer url %s with HTTPS scheme", u.String())
		}
	}
	return nil
}

func (c *Config) validateAdmin() error {
	socket, key := c.Listen.AdminSocket, c.Auth.AdminKey
	switch {
	case !slices.Contains([]string{"", AdminKeyAuto, AdminKeyFile, AdminKeyNone}, key):
		return fmt.Errorf("auth.admin-key: %q: expected auto, file or none", key)
	case strings.Contains(socket, "://"), strings.HasPrefix(socket, "@"), strings.ContainsAny(socket, ",?#%"),
		slices.Contains([]string{"on", "true", "false", "yes", "no", "none"}, socket):
		return fmt.Errorf("listen.admin-socket: %q: expected off, or the path of a file without the characters ,?#%%", socket)
	case socket == NoAdminSocket && key == AdminKeyNone:
		return errors.New("auth.admin-key: none requires the admin socket, but listen.admin-socket is off")
	case socket == NoAdminSocket && c.Listen.AdminGroup != "":
		return errors.New("listen.admin-group: a group requires the admin socket, but listen.admin-socket is off")
	}
	return nil
}

func (c *Config) validateRest() error {
	if _, _, err := c.Compaction.Keep(); err != nil {
		return err
	}
	if c.Auth.BcryptCost < 4 || c.Auth.BcryptCost > 31 {
		return fmt.Errorf("--bcrypt-cost must be between 4 and 31 (set to %d)", c.Auth.BcryptCost)
	}
	if m := c.Web.MetricsLevel; m != "basic" && m != "extensive" {
		return fmt.Errorf("unknown metrics level %q: expected basic or extensive", m)
	}
	if c.Seal.EncryptionConfig != "" && c.Mode != ModeServer {
		return errors.New("seal.encryption-provider-config: only `holdfast server` supports this setting, because its keys are replicated and must reach only authenticated members")
	}
	if p := c.Seal.EncryptionPrefix; p != "" && (p[0] != '/' || strings.Trim(p, "/") == "") {
		return fmt.Errorf("seal.encryption-etcd-prefix: %q: expected a path such as /registry", p)
	}
	if _, err := c.Audit.Targets(); err != nil {
		return err
	}
	if uint64(c.Auth.TokenTTL) > uint64(math.MaxInt64/time.Second) {
		return fmt.Errorf("--auth-token-ttl (auth.token-ttl) is too long; the maximum is %d seconds", math.MaxInt64/time.Second)
	}
	if c.Seal.ScrubBytesPerSecond < 0 {
		return errors.New("seal.scrub-bytes-per-second must not be negative")
	}
	if c.Limits.MaxRequestBytes <= 0 || c.Limits.MaxTxnOps == 0 {
		return errors.New("--max-request-bytes and --max-txn-ops must be >0")
	}
	if size := c.Limits.CacheBytes; size != 0 && size < 1<<20 {
		return fmt.Errorf("limits.cache-bytes is %d bytes; specify a size such as 512MiB, or 0 for the default", size)
	}
	if c.Limits.MaxRequestBytes > limits.MaxRequest {
		return fmt.Errorf("--max-request-bytes (limits.max-request-bytes) is %d, but members can replicate only requests of up to %d bytes; set it to that value or less",
			c.Limits.MaxRequestBytes, limits.MaxRequest)
	}
	return nil
}

// Keep parses Mode and Retention. It returns a duration in periodic mode and a number of revisions
// in revision mode. Both are zero if automatic compaction is disabled.
func (a Compaction) Keep() (period time.Duration, revisions int64, err error) {
	switch a.Mode {
	case "periodic", "revision":
	case "":
		return 0, 0, errors.New("undefined auto-compaction-mode")
	default:
		return 0, 0, fmt.Errorf("unknown auto-compaction-mode %q", a.Mode)
	}
	if a.Retention == "" {
		return 0, 0, nil
	}
	n, numErr := strconv.ParseInt(a.Retention, 10, 64)
	switch {
	case numErr == nil && n < 0:
		return 0, 0, fmt.Errorf("auto-compaction-retention must not be negative (%s)", a.Retention)
	case numErr == nil && a.Mode == "revision":
		return 0, n, nil
	case numErr == nil && n > int64(math.MaxInt64/time.Hour):
		return 0, 0, fmt.Errorf("auto-compaction-retention of %d hours is too large; to retain a number of revisions, set the mode to revision", n)
	case numErr == nil:
		return time.Duration(n) * time.Hour, 0, nil
	}
	d, err := userfile.ParseDuration(a.Retention)
	if err != nil || d < 0 {
		return 0, 0, fmt.Errorf("error parsing auto-compaction-retention %q: expected a number or a duration, such as 12h or 7d", a.Retention)
	}
	if a.Mode == "revision" {
		return 0, int64(d), nil
	}
	return d, 0, nil
}

// Versions returns MinVersion and MaxVersion as crypto/tls constants. A maximum of 0 means the
// latest version.
func (t TLS) Versions() (minimum, maximum uint16, err error) {
	parse := func(s string, empty uint16) (uint16, error) {
		switch s {
		case "":
			return empty, nil
		case "TLS1.2":
			return tls.VersionTLS12, nil
		case "TLS1.3":
			return tls.VersionTLS13, nil
		}
		return 0, fmt.Errorf("unexpected TLS version %q", s)
	}
	if minimum, err = parse(t.MinVersion, tls.VersionTLS12); err != nil {
		return 0, 0, err
	}
	maximum, err = parse(t.MaxVersion, 0)
	return minimum, maximum, err
}
