package peerapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/authn"
)

// Dialer connects to other members as this one.
type Dialer struct {
	Registry *authn.Registry
	Identity *authn.Identity // nil: this member has no TLS for peers
	Local    string          // address of this host for the connections; empty: any
	Secured  bool            // plain text is refused
}

// NewDialer returns the Dialer of a member with this configuration.
func NewDialer(c *config.Config, r *authn.Registry, id *authn.Identity) Dialer {
	return Dialer{Registry: r, Identity: id, Local: localAddress(c), Secured: c.Mode == config.ModeServer}
}

// localAddress returns the local address for connections to peers under etcd's feature gate SetMemberLocalAddr.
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

var errNoTLS = errors.New("this side has no TLS")

// errNoAddress is for a member whose entry in the list of members holds no address at present.
var errNoAddress = errors.New("the list of members has no address of it now")

// Dial connects to a member at one of its peer URLs.
func (d Dialer) Dial(ctx context.Context, member uint64, rawURL string) (net.Conn, error) {
	u, err := url.Parse(rawURL)
	if err != nil {
		return nil, err
	}
	if strings.HasSuffix(u.Hostname(), ".invalid") { // core.ReplaceMember and members that have moved write such names
		return nil, errNoAddress
	}
	dialer := &net.Dialer{Timeout: 5 * time.Second}
	if d.Local != "" {
		dialer.LocalAddr = &net.TCPAddr{IP: net.ParseIP(d.Local)}
	}
	network, address := config.Socket(*u)
	if network == "unix" {
		dialer.LocalAddr = nil
	}
	if !config.Secure(*u) {
		if d.Secured {
			return nil, fmt.Errorf("peer URL %s is plaintext: a member of `holdfast server` is reached over TLS only", rawURL)
		}
		return authn.DialPlain(ctx, dialer, authn.PlainTarget{Network: network, Address: address, Registry: d.Registry})
	}
	if d.Identity == nil {
		return nil, fmt.Errorf("peer %s: %w (--peer-cert-file, --peer-key-file)", rawURL, errNoTLS)
	}
	return d.Identity.Dial(ctx, dialer, address, authn.Target{Network: network, Host: u.Hostname(), Member: member, Protocols: []string{authn.PeerProtocol}})
}

// handshakeTime is what ask allows for TLS besides the time to connect.
const handshakeTime = 4 * time.Second

// ask asks a running member on its peer URL, which has to take the connection within connect. A body is sent as JSON.
func (d Dialer) ask(ctx context.Context, connect time.Duration, u url.URL, method, path string, body any) (*http.Response, error) {
	network, address := config.Socket(u)
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		dialer := &net.Dialer{Timeout: connect}
		if !config.Secure(u) {
			return dialer.DialContext(ctx, network, address)
		}
		if d.Identity == nil {
			return nil, errNoTLS
		}
		// A proxy in front of a member that is not there takes the connection and says nothing.
		ctx, cancel := context.WithTimeout(ctx, connect+handshakeTime)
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
