package acme

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/netip"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// Settings say how an authority serves ACME. The zero value: not at all.
type Settings struct {
	On       bool           `json:"on"`
	External bool           `json:"external,omitempty"` // accounts need a key that an admin has made
	Networks []netip.Prefix `json:"networks,omitempty"` // where names may lead to; empty: everywhere but where members never connect to
	Resolver string         `json:"resolver,omitempty"` // IP:PORT of a DNS server; empty: the member's own
	Profiles []string       `json:"profiles,omitempty"` // that clients can choose, the default first; empty: server
}

// profiles returns the profiles that clients can choose, the default first.
func (s *Settings) profiles() []string {
	if len(s.Profiles) == 0 {
		return []string{"server"}
	}
	return s.Profiles
}

// ErrSettings is returned for settings that cannot work.
var ErrSettings = fault.New(fault.Invalid, "the settings of ACME cannot be used")

const (
	actionSettings  = "acme settings"
	actionExternal  = "acme external account"
	externalPurpose = "acme external account"
)

// external is the row of an external account.
type external struct {
	Secret  []byte    `json:"secret"` // sealed
	Created time.Time `json:"created"`
	By      string    `json:"by"`
	Parent  string    `json:"parent,omitempty"`  // ISSUER/SERIAL of the certificate of By
	Account string    `json:"account,omitempty"` // that has used it; statusRevoked if an admin has revoked the key
}

func (s *Server) settings(ctx context.Context, name string) (*Settings, row, error) {
	out := new(Settings)
	r, err := s.read(ctx, settingsRows+name, out)
	return out, r, err
}

// Settings returns the settings of an authority to an admin.
func (s *Server) Settings(ctx context.Context, who policy.Principal, name string) (*Settings, error) {
	if err := s.o.Authority.MayRead(who); err != nil {
		return nil, err
	}
	if _, err := s.o.Authority.Directory.Lookup(ctx, name); err != nil {
		return nil, err
	}
	out, _, err := s.settings(ctx, name)
	return out, err
}

// Change replaces the settings of an authority.
func (s *Server) Change(ctx context.Context, who policy.Principal, name string, to Settings) error {
	if err := s.o.Authority.Administer(who, actionSettings, fmt.Sprintf("%s: %+v", name, to)); err != nil {
		return err
	}
	n, err := s.o.Authority.Directory.Lookup(ctx, name)
	if err != nil {
		return err
	}
	if to.On {
		if n.Mode == pkitypes.ModeRole || n.Mode == pkitypes.ModeRoot {
			return ErrSettings.WithHint("%s is the cluster's own: whoever proves a host name must not get into the cluster; make an authority for it (holdfast ca init NAME)", name)
		}
		for _, profile := range to.profiles() {
			if err := certs.WithName(n.Policy.CheckProven(profile), n.Name); err != nil {
				return err
			}
		}
	}
	if len(to.Profiles) > 0 { // a member of an earlier release would issue server certificates instead
		if status, err := s.o.Core.Status(ctx, s.o.System); err != nil || status.FeatureLevel < state.HistoryLevel {
			return cmp.Or[error](err, state.ErrFeatureLevel.WithHint("profiles need a finished upgrade: holdfast upgrade status"))
		}
	}
	if to.Resolver != "" {
		if at, err := netip.ParseAddrPort(to.Resolver); err != nil || at.Port() == 0 {
			return ErrSettings.WithHint("the resolver %q is not IP:PORT", to.Resolver)
		}
	}
	for _, p := range to.Networks {
		if !p.IsValid() || p.Masked() != p {
			return ErrSettings.WithHint("%s is no network, such as 10.0.0.0/8", p)
		}
	}
	_, r, err := s.settings(ctx, name)
	if err != nil {
		return err
	}
	return s.write(ctx, change{r, to})
}

// ExternalKey is what an ACME client needs for an account that an admin allows. It is a secret until it has been used.
type ExternalKey struct {
	ID  string `json:"id"`  // certbot: --eab-kid
	Key string `json:"key"` // certbot: --eab-hmac-key
}

// NewExternalKey makes a key that admits one account.
func (s *Server) NewExternalKey(ctx context.Context, who policy.Principal, name string) (*ExternalKey, error) {
	id, err := s.newID()
	if err != nil {
		return nil, err
	}
	if err := s.o.Authority.Administer(who, actionExternal, name+", "+id); err != nil {
		return nil, err
	}
	if now, _, err := s.settings(ctx, name); err != nil || !now.On {
		if err == nil {
			err = ErrSettings.WithHint("ACME is off for %s: holdfast ca acme %s --on", name, name)
		}
		return nil, err
	}
	secret := make([]byte, 32)
	if _, err := io.ReadFull(s.o.Env.Rand, secret); err != nil {
		return nil, err
	}
	r := row{key: externalRows + name + "/" + id}
	sealed, err := s.o.Secrets.Seal(externalPurpose, r.key, secret)
	if err != nil {
		return nil, err
	}
	if err := s.write(ctx, change{r, external{Secret: sealed, Created: s.o.Now().UTC(), By: who.String(), Parent: authority.ParentOf(who)}}); err != nil {
		return nil, err
	}
	return &ExternalKey{ID: id, Key: encoding.EncodeToString(secret)}, nil
}
