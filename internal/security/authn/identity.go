package authn

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Identity is the current TLS state of one side: its certificates, trusted CAs and CRLs. Modified
// files are reloaded on each Tick and, at most once per second, during handshakes. An Identity is
// safe for concurrent use.
type Identity struct {
	config   Config
	env      Env
	settings settings
	lookups  *addressChecker // nil if this side does not check peer addresses
	current  atomic.Pointer[material]
	staple   atomic.Pointer[staple]

	mu               sync.Mutex
	parts            []*fileGroup
	lastCheck        time.Time // when the files were last checked
	lastWarned       map[string]time.Time
	lastAutoTLSError string
}

// New reads the files specified in config. It returns an error if config or a file is invalid.
func New(config Config, env Env) (*Identity, error) {
	s, err := config.check()
	if err != nil {
		return nil, err
	}
	if env.Now == nil || env.Rand == nil || env.Log == nil || env.Registry == nil {
		return nil, fmt.Errorf("%w: clock, randomness, log and registry are required", ErrConfig)
	}
	i := &Identity{config: config, env: env, settings: s, lastWarned: map[string]time.Time{}}
	if config.Issued == nil && (config.Side == PeerSide || config.Side == MetricsSide) && !config.SkipClientSANVerify {
		if env.Resolver == nil && config.TrustedCAFile != "" {
			return nil, fmt.Errorf("%w: the peer address check requires a resolver", ErrConfig)
		}
		i.lookups = &addressChecker{resolver: env.Resolver, now: env.Now}
	}
	if config.Issued != nil {
		m, err := issuedMaterial(config.Issued)
		if err != nil {
			return nil, err
		}
		i.current.Store(m)
		return i, nil
	}
	if config.AutoTLS && config.usesFiles() {
		env.Log.Warn("ignoring "+config.Side.String()+" auto TLS since certs given", "cert-file", config.CertFile)
	}
	if len(s.insecure) > 0 {
		env.Log.Warn("cipher suites with known weaknesses are enabled", "cipher-suites", s.insecure)
	}
	i.parts = i.fileParts()
	i.mu.Lock()
	defer i.mu.Unlock()
	return i, i.firstReadLocked(env.Now())
}

// fileParts returns the groups of files to load, in order. Later groups may depend on earlier
// groups.
func (i *Identity) fileParts() []*fileGroup {
	c := &i.config
	var parts []*fileGroup
	if c.TrustedCAFile != "" {
		files := append([]string{c.TrustedCAFile}, c.MoreCAFiles...)
		parts = append(parts, &fileGroup{what: c.flag("trusted-ca-file"), files: files, load: func(m *material) error {
			if err := loadAnchors(files, m); err != nil {
				return err
			}
			return c.checkFileStrength(c.TrustedCAFile, m.anchorCerts)
		}})
	}
	if c.RootsFile != "" {
		parts = append(parts, &fileGroup{what: c.flag("trusted-ca-file"), files: []string{c.RootsFile}, load: func(m *material) error {
			certs, err := readCAs(c.RootsFile)
			if err == nil {
				m.roots, m.rootCerts = poolOf(certs), certs
			}
			return errors.Join(err, c.checkFileStrength(c.RootsFile, certs))
		}})
	}
	if c.usesFiles() {
		parts = append(parts, &fileGroup{what: c.flag("cert-file"), files: []string{c.CertFile, c.KeyFile}, load: func(m *material) error {
			pair, err := loadPair(c.CertFile, c.KeyFile)
			if err == nil {
				err = c.checkFileStrength(c.CertFile, chainOf(pair))
			}
			if err == nil {
				m.server = []tls.Certificate{pair}
				if c.ClientCertFile == "" {
					m.client = m.server
				}
			}
			return err
		}})
	}
	if c.ClientCertFile != "" {
		parts = append(parts, &fileGroup{what: c.flag("client-cert-file"), files: []string{c.ClientCertFile, c.ClientKeyFile}, load: func(m *material) error {
			pair, err := loadPair(c.ClientCertFile, c.ClientKeyFile)
			if err == nil {
				err = c.checkFileStrength(c.ClientCertFile, chainOf(pair))
			}
			if err == nil {
				m.client = []tls.Certificate{pair}
			}
			return err
		}})
	}
	if c.CRLFile != "" {
		parts = append(parts, &fileGroup{what: c.flag("client-crl-file"), files: []string{c.CRLFile}, load: func(m *material) error {
			notes, err := loadRevocations(c.CRLFile, m)
			for _, n := range notes {
				i.env.Log.Warn("ignoring an outdated certificate revocation list", "file", c.CRLFile, "error", n)
			}
			return err
		}})
	}
	return parts
}

// firstReadLocked loads all file groups for the first time and returns the first error.
func (i *Identity) firstReadLocked(now time.Time) error {
	m := &material{}
	for _, p := range i.parts {
		if _, err := p.read(m, now); err != nil {
			return fmt.Errorf("%s side: %w", i.config.Side, err)
		}
	}
	if i.config.selfSigned() {
		pair, _, err := i.loadSelfSigned(now)
		if err != nil {
			return fmt.Errorf("%s side: %w", i.config.Side, err)
		}
		m.server, m.client = []tls.Certificate{pair}, []tls.Certificate{pair}
	}
	i.lastCheck = now
	i.current.Store(m)
	i.warnLocked(m, now)
	return nil
}

// Tick reloads changed files, renews the self-signed certificate when it is due, and closes
// connections that would no longer be accepted. Tick should be called about once per second.
func (i *Identity) Tick(now time.Time) {
	i.mu.Lock()
	changed := i.reloadLocked(now)
	i.mu.Unlock()
	if changed {
		i.recheck()
	}
}

// fresh returns the TLS material for a handshake. Modified files are reloaded first, unless the
// files were checked within the last second.
func (i *Identity) fresh() *material {
	if len(i.parts) > 0 && i.mu.TryLock() {
		now, changed := i.env.Now(), false
		if d := now.Sub(i.lastCheck); d >= reloadEvery || d < 0 {
			changed = i.reloadLocked(now)
		}
		i.mu.Unlock()
		if changed {
			i.recheck()
		}
	}
	return i.current.Load()
}

// reloadLocked reloads the file groups that have changed. If a group fails to load, its previous
// contents remain in use.
func (i *Identity) reloadLocked(now time.Time) (changed bool) {
	i.lastCheck = now
	next := *i.current.Load()
	for _, p := range i.parts {
		did, err := p.read(&next, now)
		changed = changed || did
		i.reportLocked(&p.lastError, p.what, err, did)
	}
	if i.config.selfSigned() && !now.Before(RenewAt(next.server[0].Leaf)) {
		pair, did, err := i.loadSelfSigned(now)
		if err == nil && did {
			next.server, next.client, changed = []tls.Certificate{pair}, []tls.Certificate{pair}, true
		}
		i.reportLocked(&i.lastAutoTLSError, i.config.flag("auto-tls"), err, did)
	}
	if changed {
		i.current.Store(&next)
	}
	i.warnLocked(&next, now)
	return changed
}

// reportLocked logs each distinct failure once, and logs successful reloads.
func (i *Identity) reportLocked(last *string, what string, err error, did bool) {
	switch {
	case err != nil && err.Error() != *last:
		*last = err.Error()
		i.env.Log.Warn("a changed TLS file cannot be used; keeping its previous contents",
			"side", i.config.Side.String(), "flag", what, "error", err)
	case err == nil && did:
		*last = ""
		i.env.Log.Info("TLS files reloaded", "side", i.config.Side.String(), "flag", what)
	}
}

// warnLocked logs problems that need an operator's attention, each at most once per day.
func (i *Identity) warnLocked(m *material, now time.Time) {
	once := func(text string) {
		if t, ok := i.lastWarned[text]; !ok || now.Sub(t) >= 24*time.Hour {
			if len(i.lastWarned) > 256 {
				clear(i.lastWarned)
			}
			i.lastWarned[text] = now
			i.env.Log.Warn(text, "side", i.config.Side.String())
		}
	}
	for _, text := range m.crls.warnings(m.anchorCerts, now) {
		once(text)
	}
	for _, pairs := range [][]tls.Certificate{m.server, m.client} {
		for _, p := range pairs {
			life := p.Leaf.NotAfter.Sub(p.Leaf.NotBefore)
			if left := p.Leaf.NotAfter.Sub(now); left < min(life/10, 7*24*time.Hour) {
				once(fmt.Sprintf("the certificate of %q expires at %s", p.Leaf.Subject, p.Leaf.NotAfter.UTC().Format(time.RFC3339)))
			}
		}
	}
}

// Replace switches new connections to the given identity, and closes existing connections that the
// new identity does not accept.
func (i *Identity) Replace(issued *Issued) error {
	if i.config.Issued == nil {
		return fmt.Errorf("%w: cannot replace an identity that is loaded from files", ErrConfig)
	}
	c := i.config
	c.Issued = issued
	if _, err := c.check(); err != nil {
		return err
	}
	if issued.NoClientCert != i.config.Issued.NoClientCert {
		return fmt.Errorf("%w: cannot enable or disable client certificates at run time", ErrConfig)
	}
	m, err := issuedMaterial(issued)
	if err != nil {
		return err
	}
	i.current.Store(m)
	i.recheck()
	return nil
}

// recheck closes this identity's live connections whose certificate is revoked or whose CA is no
// longer trusted.
func (i *Identity) recheck() {
	m := i.current.Load()
	i.env.Registry.cut(func(c *conn) bool {
		if c.identity != i || len(c.chain) == 0 {
			return false
		}
		err := m.checkStillValid(c)
		if err != nil {
			i.env.Log.Warn("closing a connection whose certificate is no longer accepted", "side", i.config.Side.String(), "remote-addr", c.live.Remote.String(),
				"subject", c.chain[0].Subject.String(), "issuer", c.chain[0].Issuer.String(), "serial", c.chain[0].SerialNumber.Text(16), "error", err)
		}
		return err != nil
	})
}

var errAnchorGone = errors.New("its CA is no longer trusted")

// checkStillValid returns an error if c's certificate would no longer be accepted. Expiry is
// handled by Registry.CloseExpired.
func (m *material) checkStillValid(c *conn) error {
	if m.crls.revoked(c.chain) != nil {
		return errRevoked
	}
	if c.live.Outbound || c.late {
		return nil // verified again on the next dial
	}
	anchor := certs.KeyDigest(c.chain[len(c.chain)-1])
	for _, a := range m.anchorCerts {
		if certs.KeyDigest(a) == anchor {
			return nil
		}
	}
	return errAnchorGone
}

// revoked returns an error if Env.Revoked fails or reports any certificate of p as revoked.
func (i *Identity) revoked(p *verifiedPeer) error {
	if i.env.Revoked == nil {
		return nil
	}
	for k, name := range p.names { // revoking an intermediate also invalidates the certificates that it signed
		yes, err := i.env.Revoked(name)
		if k == 0 && !yes && err == nil && i.env.Withdrawn != nil && p.role != policy.RoleNone && p.role != policy.RoleMember {
			yes, err = i.env.Withdrawn(p.role, name, p.chain[0])
		}
		switch {
		case err != nil:
			return &refusal{err: fmt.Errorf("tls: failed to check revocation status: %w", err), reason: "the revocation status is currently unavailable", cert: p.chain[k]}
		case yes:
			return &refusal{err: errRevoked, reason: "it was revoked in this cluster", cert: p.chain[k]}
		}
	}
	return nil
}

// Authorities returns the CA certificates that this side uses to verify peers. An empty result
// means the system roots.
func (i *Identity) Authorities() []*x509.Certificate {
	m := i.current.Load()
	if len(m.anchorCerts) > 0 {
		return append([]*x509.Certificate(nil), m.anchorCerts...)
	}
	return append([]*x509.Certificate(nil), m.rootCerts...)
}

// CertificateStatus describes one of this side's own certificates.
type CertificateStatus struct {
	Side                Side
	Use                 string // "server" or "client"
	Subject             string
	Serial              string // hex
	Hosts               []string
	NotBefore, NotAfter time.Time
	RenewsItself        bool
}

// Certificates returns this side's own certificates, for status.
func (i *Identity) Certificates() []CertificateStatus {
	m := i.current.Load()
	var out []CertificateStatus
	add := func(use string, pairs []tls.Certificate) {
		for _, p := range pairs {
			l := p.Leaf
			s := CertificateStatus{
				Side: i.config.Side, Use: use, Subject: l.Subject.String(), Serial: l.SerialNumber.Text(16),
				Hosts: append([]string(nil), l.DNSNames...), NotBefore: l.NotBefore, NotAfter: l.NotAfter,
				RenewsItself: m.issued != nil || i.config.selfSigned(),
			}
			for _, ip := range l.IPAddresses {
				s.Hosts = append(s.Hosts, ip.String())
			}
			out = append(out, s)
		}
	}
	add("server", m.server)
	if len(m.client) > 0 && (len(m.server) == 0 || !m.client[0].Leaf.Equal(m.server[0].Leaf)) {
		add("client", m.client)
	}
	return out
}

// Weaknesses returns one line for each of this side's settings that is less secure than Holdfast's
// defaults.
func (i *Identity) Weaknesses() []string {
	c, m := &i.config, i.current.Load()
	var out []string
	add := func(format string, args ...any) {
		out = append(out, c.Side.String()+" side: "+fmt.Sprintf(format, args...))
	}
	if c.selfSigned() {
		add("%s encrypts traffic, but clients cannot distinguish this server from an impostor", c.flag("auto-tls"))
	}
	switch {
	case i.settings.requireCert || c.Side == PublicSide || c.DialsOnly:
	case c.Side == PeerSide:
		add("peers present no certificate: anyone reaching the peer port is root")
	case c.Side == MetricsSide:
		add("clients present no certificate: anyone reaching the port can read health and metrics")
	case c.Side == DiscoverySide: // the Consul API has no user authentication
		add("clients present no certificate: anyone reaching the port can read and change all data")
	default:
		add("clients present no certificate: they are identified only by user authentication, if it is enabled")
	}
	if c.AnyServer {
		add("any certificate issued by %s is accepted as a server: verify_server_hostname is off", c.flag("trusted-ca-file"))
	} else if c.Side == PeerSide && c.Issued == nil && i.settings.requireCert && c.ServerName == "" {
		add("any certificate issued by %s is accepted as a full member, because the certificates contain no member ID", c.flag("trusted-ca-file"))
		if c.SkipClientSANVerify {
			add("--peer-skip-client-san-verification: a peer's certificate works from any address")
		}
	}
	if i.settings.min < tls.VersionTLS13 {
		add("TLS 1.2 is accepted")
	}
	if i.settings.max == tls.VersionTLS12 {
		add("TLS 1.3 is disabled, which also disables post-quantum key exchange")
	}
	if len(i.settings.insecure) > 0 {
		add("weak cipher suites are enabled: %q", i.settings.insecure)
	}
	for _, f := range []string{c.KeyFile, c.ClientKeyFile} {
		if info, err := os.Stat(f); f != "" && err == nil && info.Mode().Perm()&0o077 != 0 {
			add("the key file %s can be read by others (mode %04o)", f, info.Mode().Perm())
		}
	}
	for _, p := range append(append([]tls.Certificate(nil), m.server...), m.client...) {
		if err := certs.CheckKey(p.Leaf.PublicKey); err != nil {
			add("the certificate of %q: %v", p.Leaf.Subject, err)
		}
	}
	for _, a := range m.anchorCerts {
		if err := certs.CheckKey(a.PublicKey); err != nil {
			add("the CA %q: %v", a.Subject, err)
		}
	}
	for _, text := range m.crls.warnings(m.anchorCerts, i.env.Now()) {
		add("%s", text)
	}
	return out
}
