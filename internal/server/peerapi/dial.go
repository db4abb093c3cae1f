package peerapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/membership"
)

// Dialer connects to other members using this member's identity.
type Dialer struct {
	Registry *authn.Registry
	Identity *authn.Identity // nil if peer TLS is not configured
	Enrolled *authn.Enrolled // if not nil, decides whether a plaintext peer URL is dialed with TLS
	Local    string          // local address to connect from; empty means any
	Secured  bool            // reject plaintext peer URLs
}

// NewDialer returns the Dialer of a member with this configuration.
func NewDialer(c *config.Config, r *authn.Registry, id *authn.Identity) Dialer {
	return Dialer{Registry: r, Identity: id, Local: localAddress(c), Secured: c.Mode == config.ModeServer}
}

// localAddress returns the local address for peer connections if etcd's SetMemberLocalAddr feature
// gate is enabled.
func localAddress(c *config.Config) string {
	if !c.Gates.SetMemberLocalAddr {
		return ""
	}
	for _, u := range c.Advertise.Peer {
		if a, err := netip.ParseAddr(u.Hostname()); err == nil && !a.IsLoopback() && !a.IsUnspecified() {
			return a.String()
		}
	}
	return ""
}

var errNoTLS = errors.New("peer TLS is not configured on this member")

// errNoAddress is returned for a member whose entry in the member list has only a placeholder
// address.
var errNoAddress = errors.New("the member currently has no address in the member list")

// route parses a peer URL, and returns the dialer for it.
func (d Dialer) route(rawURL string) (*url.URL, *net.Dialer, error) {
	u, err := url.Parse(rawURL)
	if err != nil {
		return nil, nil, err
	}
	if strings.HasSuffix(u.Hostname(), ".invalid") { // placeholder for a member that is being replaced or has moved
		return nil, nil, errNoAddress
	}
	dialer := &net.Dialer{Timeout: wait.AllowLookup(rawURL, 5*time.Second)}
	if network, _ := config.Socket(*u); d.Local != "" && network != "unix" {
		dialer.LocalAddr = &net.TCPAddr{IP: net.ParseIP(d.Local)}
	}
	return u, dialer, nil
}

// Suspect examines a member's URL after a query has failed, and before a forced recovery. A stopped
// member may have missed renewals and CA rotations, so the failure does not show that its peer is
// gone. Any server that responds counts as a member of cluster, unless its certificate rules that
// out. Certificates from files name no cluster, and therefore cannot do so.
func (d Dialer) Suspect(ctx context.Context, cluster uint64, rawURL string) (a membership.Answer) {
	if claimed, _, address := d.probe(ctx, rawURL); address != "" && (claimed == cluster || claimed == 0 && !d.Secured) {
		a.Fact, a.Peer = membership.Running, "probably the server at "+address+", which this member cannot identify (compare their certificates and TLS settings; if that server is unrelated, block its address)"
	}
	return a
}

// probe returns the unverified IDs in the certificate of the server at a URL. address is "" if no
// server responds.
func (d Dialer) probe(ctx context.Context, rawURL string) (cluster, member uint64, address string) {
	ctx, cancel := wait.WithTimeout(ctx, peerStatusTimeout, rawURL)
	defer cancel()
	u, dialer, err := d.route(rawURL)
	if err != nil {
		return 0, 0, ""
	}
	network, address := config.Socket(*u)
	conn, err := wait.DialWith(ctx, dialer, network, address)
	if err != nil {
		return 0, 0, ""
	}
	defer conn.Close()
	cluster, member, responded := authn.ProbeClusterID(ctx, conn, u.Hostname())
	if !responded {
		return 0, 0, ""
	}
	return cluster, member, address
}

// RunsWithout reports whether the removed member of a cluster still runs at a URL. Under
// `holdfast server`, each side rejects the other's certificate, which however names the member. In
// the other modes, the peer must report that it has removed the member self.
func (d Dialer) RunsWithout(ctx context.Context, rawURL string, cluster, removed, self uint64) bool {
	if d.Secured {
		claimedCluster, claimedMember, _ := d.probe(ctx, rawURL)
		return claimedCluster == cluster && claimedMember == removed
	}
	answers, _ := d.PeerStatuses(ctx, []string{rawURL})
	s := answers[rawURL]
	return s != nil && s.Cluster == cluster && slices.Contains(s.Removed, self)
}

// Suspects calls Suspect for all URLs concurrently.
func (d Dialer) Suspects(ctx context.Context, cluster uint64, urls []string) []membership.Answer {
	answers, _ := membership.Survey(urls, func(u string) (membership.Answer, error) { return d.Suspect(ctx, cluster, u), nil })
	return slices.SortedFunc(maps.Values(answers), func(a, b membership.Answer) int { return strings.Compare(a.Peer, b.Peer) })
}

// Dial connects to a member at one of its peer URLs.
func (d Dialer) Dial(ctx context.Context, member uint64, rawURL string) (net.Conn, error) {
	u, dialer, err := d.route(rawURL)
	if err != nil {
		return nil, err
	}
	network, address := config.Socket(*u)
	if !config.Secure(*u) {
		if d.Secured {
			return nil, fmt.Errorf("peer URL %s is plaintext, but `holdfast server` requires TLS between members", rawURL)
		}
		if d.Enrolled != nil {
			return d.Enrolled.Dial(ctx, dialer, address, authn.PeerProtocol)
		}
		return authn.DialPlain(ctx, dialer, authn.PlainTarget{Network: network, Address: address, Registry: d.Registry})
	}
	if d.Identity == nil {
		return nil, fmt.Errorf("peer %s: %w (--peer-cert-file, --peer-key-file)", rawURL, errNoTLS)
	}
	return d.Identity.Dial(ctx, dialer, address, authn.Target{Network: network, Host: u.Hostname(), Member: member, Protocols: []string{authn.PeerProtocol}})
}

// handshakeTime is the time allowed for the TLS handshake, in addition to the connect timeout.
const handshakeTime = 4 * time.Second

// ask sends an HTTP request to a member's peer URL. The member must accept the connection within
// the connect timeout. A non-nil body is sent as JSON.
func (d Dialer) ask(ctx context.Context, connect time.Duration, u url.URL, method, path string, body any) (*http.Response, error) {
	network, address := config.Socket(u)
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		dialer := &net.Dialer{Timeout: connect}
		if !config.Secure(u) {
			return wait.DialWith(ctx, dialer, network, address)
		}
		if d.Identity == nil {
			return nil, errNoTLS
		}
		// A proxy in front of a stopped member accepts the connection but never responds.
		ctx, cancel := wait.WithTimeout(ctx, connect+handshakeTime, u.String())
		defer cancel()
		return d.Identity.Dial(ctx, dialer, address, authn.Target{Network: network, Host: u.Hostname(), Protocols: []string{"http/1.1"}})
	}
	client := &http.Client{Transport: &http.Transport{DialContext: dial, DialTLSContext: dial, DisableKeepAlives: true}, Timeout: 10 * time.Second}
	ask := url.URL{Scheme: "http", Host: "member", Path: path}
	if network == "tcp" {
		ask.Host = address
	}
	var data []byte
	if body != nil {
		var err error
		if data, err = json.Marshal(body); err != nil {
			return nil, err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, ask.String(), bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	return client.Do(req)
}
