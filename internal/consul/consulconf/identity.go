package consulconf

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

var errNoIdentity = fault.New(fault.Invalid, "-identity does not name an identity directory")

// identity applies -identity. The certificate determines the node name, and the cluster supplies
// the datacenter, the DNS domain, the servers, their CAs and the gossip key.
func (r *reader) identity(s *settings, c *config.Config, o Options) error {
	switch {
	case s.identity == "":
		return nil
	case s.server:
		return errors.New("-identity is for client agents: the members of `holdfast server` are the servers")
	case cmp.Or(s.acl.down[:]...) == "allow":
		return errors.New(`acl.down_policy "allow" cannot be used with -identity: during an outage, every caller would have the agent's permissions`)
	}
	dir, _, err := userfile.Path(s.identity)
	if err != nil {
		return err
	}
	file := filepath.Join(dir, "cert.pem")
	text, err := o.ReadFile(file)
	if err != nil {
		return errNoIdentity.WithHint("%v; the directory comes from `holdfast consul enroll NAME -out DIR`, and the agent's user must own it", err)
	}
	chain, err := pemfile.Certificates(text, pemfile.Known)
	if err != nil {
		return fmt.Errorf("-identity: %s: %w", file, err)
	}
	c.Name, c.Consul.Identity = chain[0].Subject.CommonName, dir
	c.Consul.DatacenterSet, c.Consul.DomainSet = r.written["datacenter"], r.written["domain"]
	if s.nodeName != "" && s.nodeName != c.Name {
		return fmt.Errorf("node_name is %q, but -identity is for the node %q", s.nodeName, c.Name)
	}
	if s.encrypt != "" || len(s.retryJoin) > 0 || s.rpc != (tlsBlock{}) || s.autoEncrypt.tls {
		r.warn("", "encrypt, retry_join, auto_encrypt and tls.internal_rpc have no effect with -identity, and can be removed")
	}
	s.encrypt, s.retryJoin, s.autoEncrypt = "", nil, autoEncryptSettings{}
	return nil
}
