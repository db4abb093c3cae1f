package consulconf

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"slices"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/consul/agenttls"
)

// autoEncryptSettings holds the keys of the block auto_encrypt.
type autoEncryptSettings struct {
	tls, allowTLS bool
	dns, ip       []string
}

// autoEncrypt applies auto_encrypt. rpc holds the TLS keys for RPC, from which autoEncrypt removes
// what an agent with an issued certificate does not use.
func (r *reader) autoEncrypt(s *settings, a *config.Consul, rpc *config.ConsulTLS) error {
	e, to := s.autoEncrypt, &a.AutoEncrypt
	switch {
	case !e.allowTLS:
	case !a.Server:
		r.warn("", "auto_encrypt.allow_tls has no effect on a client agent")
	case rpc.CertFile == "" || plainRPC(*rpc, true):
		r.warn("", "auto_encrypt.allow_tls has no effect without ca_file, cert_file and key_file; `holdfast consul tls migrate` enables TLS without them")
	default:
		to.AllowTLS = true
	}
	switch {
	case !e.tls:
	case a.Server && rpc.CertFile != "":
		r.warn("", "auto_encrypt.tls has no effect on a server that has cert_file")
	case rpc.CAFile == "":
		return errors.New("auto_encrypt.tls requires ca_file, because the agent must verify a server before it sends its token")
	default:
		to.TLS, to.Servers = true, config.ConsulTLS{CAFile: rpc.CAFile, ServerName: rpc.ServerName, MinVersion: "TLS1.3", Curves: rpc.Curves}
		*rpc = config.ConsulTLS{}
	}
	if len(e.dns)+len(e.ip) == 0 {
		return nil
	}
	if !to.TLS || a.Server {
		r.warn("", "auto_encrypt.dns_san and ip_san have no effect except on a client agent with auto_encrypt.tls")
		return nil
	}
	to.DNS = e.dns
	for _, text := range e.ip {
		ip := net.ParseIP(text)
		if ip == nil {
			return fmt.Errorf("auto_encrypt.ip_san: %q is not an IP address", text)
		}
		to.IP = append(to.IP, ip)
	}
	if err := (agenttls.Names{DNS: to.DNS, IP: to.IP}).Check(); err != nil {
		return fmt.Errorf("auto_encrypt.dns_san: %w", err)
	}
	return nil
}

// gossipVerification applies encrypt_verify_incoming and encrypt_verify_outgoing. They permit
// plaintext, so they take effect only where plaintext is allowed.
func (r *reader) gossipVerification(s *settings, c *config.Config, _ Options) error {
	a := c.Consul
	switch {
	case s.verifyGossipIn && s.verifyGossipOut:
	case a.GossipSealed:
		r.warn("", "encrypt_verify_incoming = false or encrypt_verify_outgoing = false has no effect without -insecure-allow-plaintext")
	default:
		a.GossipAcceptsPlaintext, a.GossipSendsPlaintext = !s.verifyGossipIn, !s.verifyGossipOut
	}
	return nil
}

// hasIssuedKey reports whether the agent in the data directory has taken part in a migration to
// TLS. Only the agent can decrypt how far it has come.
func hasIssuedKey(dataDir string, o Options) bool {
	entries, err := o.ReadDir(filepath.Join(dataDir, layout.Sealed))
	return err == nil && slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == layout.AgentTLS })
}
