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
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// ErrSettings is returned for invalid settings.
var ErrSettings = fault.New(fault.Invalid, "the ACME settings cannot be used")

const (
	actionSettings  = "acme settings"
	actionExternal  = "acme external account"
	externalPurpose = "acme external account"
)

// external is the stored form of an external account binding (EAB) key.
type external struct {
	Secret  []byte    `json:"secret"` // encrypted with the cluster secret
	Created time.Time `json:"created"`
	By      string    `json:"by"`
	Parent  string    `json:"parent,omitempty"`  // ISSUER/SERIAL of the creator's certificate
	Account string    `json:"account,omitempty"` // account that used the key; statusRevoked if an admin revoked it
}

func (s *Server) settings(ctx context.Context, name string) (*pkitypes.ACMESettings, row, error) {
	out := new(pkitypes.ACMESettings)
	r, err := s.read(ctx, caspace.ACMESettingsRows+name, out)
	return out, r, err
}

// Settings returns the ACME settings of a CA.
func (s *Server) Settings(ctx context.Context, who policy.Principal, name string) (*pkitypes.ACMESettings, error) {
	if err := s.o.Authority.MayRead(who); err != nil {
		return nil, err
	}
	if _, err := s.o.Authority.Directory.Lookup(ctx, name); err != nil {
		return nil, err
	}
	out, _, err := s.settings(ctx, name)
	return out, err
}

// Change replaces the ACME settings of a CA.
func (s *Server) Change(ctx context.Context, who policy.Principal, name string, to pkitypes.ACMESettings) error {
	ctx, err := s.o.Authority.AdministerCA(ctx, who, policy.CAManage, name, actionSettings, fmt.Sprintf("%s: %+v", name, to))
	if err != nil {
		return err
	}
	n, err := s.o.Authority.Directory.Lookup(ctx, name)
	if err != nil {
		return err
	}
	if to.On {
		if n.Mode == pkitypes.ModeRole || n.Mode == pkitypes.ModeRoot {
			return ErrSettings.WithHint("%s is a built-in CA whose certificates grant access to the cluster; create a separate CA for ACME (holdfast ca create NAME)", name)
		}
		for _, profile := range to.Offered() {
			if err := certs.WithName(n.Policy.CheckProven(profile), n.Name); err != nil {
				return err
			}
		}
	}
	if len(to.Profiles) > 0 { // a member running an older release would ignore them and issue server certificates
		if status, err := s.o.Core.Status(ctx, s.o.System); err != nil || status.FeatureLevel < state.HistoryLevel {
			return cmp.Or[error](err, state.ErrFeatureLevel.WithHint("finish the upgrade before setting profiles; to check the progress, run: holdfast upgrade status"))
		}
	}
	if to.Resolver != "" {
		if at, err := netip.ParseAddrPort(to.Resolver); err != nil || at.Port() == 0 {
			return ErrSettings.WithHint("the resolver %q must have the form IP:PORT", to.Resolver)
		}
	}
	for _, p := range to.Networks {
		if !p.IsValid() || p.Masked() != p {
			return ErrSettings.WithHint("%s is not a valid network; use a prefix such as 10.0.0.0/8", p)
		}
	}
	before, r, err := s.settings(ctx, name)
	if err != nil {
		return err
	}
	if err := s.o.Authority.GuardSettings(ctx, name, "acme", before, to); err != nil {
		return err
	}
	return s.write(ctx, change{r, to})
}

// NewExternalKey creates an EAB key that can be used to register one account.
func (s *Server) NewExternalKey(ctx context.Context, who policy.Principal, name string) (*pkitypes.ACMEKey, error) {
	id, err := s.newID()
	if err != nil {
		return nil, err
	}
	if ctx, err = s.o.Authority.AdministerCA(ctx, who, policy.CAManage, name, actionExternal, name+", "+id); err != nil {
		return nil, err
	}
	if now, _, err := s.settings(ctx, name); err != nil || !now.On {
		if err == nil {
			err = ErrSettings.WithHint("ACME is off for %s; to enable it, run: holdfast ca acme %s --on", name, name)
		}
		return nil, err
	}
	secret := make([]byte, 32)
	if _, err := io.ReadFull(s.o.Env.Rand, secret); err != nil {
		return nil, err
	}
	r := row{key: caspace.ACMEExternalRows + name + "/" + id}
	sealed, err := s.o.Secrets.Seal(externalPurpose, r.key, secret)
	if err != nil {
		return nil, err
	}
	if err := s.write(ctx, change{r, external{Secret: sealed, Created: s.o.Now().UTC(), By: who.String(), Parent: authority.ParentOf(who)}}); err != nil {
		return nil, err
	}
	return &pkitypes.ACMEKey{ID: id, Key: encoding.EncodeToString(secret)}, nil
}
