package applycmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
)

// state is what a cluster has of the things that a file can declare.
type state struct {
	now     time.Time
	level   uint32                    // the feature level
	cas     map[string]caState        // includes the built-in issuers
	grants  map[string]pkitypes.Grant // by ID; includes revoked and expired grants
	access  admintypes.AccessList
	backups backuptypes.Status
	quotas  admintypes.QuotaList

	// declarations has, by entry, the files that have declared it. It is nil if the member runs a
	// release without these records.
	declarations map[string][]admintypes.DeclaringFile
}

type caState struct {
	pkitypes.Info
	acme pkitypes.ACMESettings
	est  pkitypes.ESTSettings
}

// named reports whether c is the current generation of a named CA.
func (c *caState) named() bool {
	return c.Mode != pkitypes.ModeRole && c.Mode != pkitypes.ModeRoot && !strings.Contains(c.Name, ".")
}

func readState(ctx context.Context, c api.Caller) (*state, error) {
	s := &state{now: cmdutil.Now(), cas: map[string]caState{}, grants: map[string]pkitypes.Grant{}}
	list, err := api.ListCAs.Call(ctx, c, api.None{})
	if err != nil {
		return nil, err
	}
	for _, info := range list.Authorities {
		ca := caState{Info: info}
		if ca.named() {
			acme, err := api.ShowACME.At(ca.Name).Call(ctx, c, api.None{})
			if err != nil {
				return nil, err
			}
			est, err := api.ShowEST.At(ca.Name).Call(ctx, c, api.None{})
			if err != nil {
				return nil, err
			}
			ca.acme, ca.est = acme.ACMESettings, est.ESTSettings
		}
		s.cas[ca.Name] = ca
	}
	for q, more := (api.GrantQuery{}), true; more; more = q.From != "" {
		page, err := api.ListGrants.UpTo(userfile.MaxData).Call(ctx, c, q)
		if err != nil {
			return nil, err
		}
		for _, g := range page.Grants {
			s.grants[g.ID] = g
		}
		q.From = page.Next
	}
	if s.access, err = api.ListAccess.UpTo(userfile.MaxData).Call(ctx, c, api.AccessQuery{Removed: true}); err != nil {
		return nil, err
	}
	if s.declarations, err = readDeclarations(ctx, c); err != nil {
		return nil, err
	}
	upgrade, err := api.ShowUpgrade.Call(ctx, c, api.None{})
	if err != nil {
		return nil, err
	}
	if s.level = upgrade.FeatureLevel; s.level >= quotaLevel {
		if s.quotas, err = api.ListQuotas.Call(ctx, c, api.None{}); err != nil {
			return nil, err
		}
	}
	s.backups, err = api.BackupStatus.Call(ctx, c, api.None{})
	return s, err
}

// export returns the file that declares s. It omits whatever gives no access anymore, so that the
// file does not revive it in another cluster.
func (s *state) export() *file {
	f := &file{CAs: map[string]caEntry{}, Subjects: map[string]subjectEntry{}, Grants: map[string]grantEntry{}, Quotas: exportQuotas(s.quotas.Quotas)}
	for name, ca := range s.cas {
		if ca.named() && ca.Ended == nil {
			f.CAs[name] = exportCA(&ca)
		}
	}
	for _, i := range s.access.Identities {
		if i.Managed {
			f.Subjects[i.Name] = exportSubject(i.Permissions)
		}
	}
	for _, g := range s.grants {
		if g.HasUsesLeft(s.now) && (g.Client || g.OIDC != nil) && s.cas[g.Authority].Issues {
			f.Grants[cmp.Or(g.Name, g.ID)] = exportGrant(&g)
		}
	}
	if v := s.backups.Schedule; v != nil {
		f.Backup = new(exportBackup(*v))
	}
	return f
}

// undeclared lists what exists in s, but is not in f.
func (s *state) undeclared(f *file) []item {
	list := []item{}
	note := func(missing bool, entry string, details ...string) {
		if missing {
			list = append(list, item{Entry: entry, Details: details})
		}
	}
	for name, ca := range sorted(s.cas) {
		if e, ok := f.CAs[name]; ca.named() && ca.Ended == nil {
			note(!ok, "cas."+name)
			note(ok && e.Policy == nil && difference(exportPolicy(ca.Policy), certs.DefaultPolicy()) != nil, "cas."+name+".policy")
			note(e.ACME == nil && ca.acme.On, "cas."+name+".acme")
			note(e.EST == nil && ca.est.On, "cas."+name+".est")
		}
	}
	for _, i := range s.access.Identities {
		_, ok := f.Subjects[i.Name]
		note(i.Managed && !ok, "subjects."+i.Name)
	}
	declared := map[string]bool{}
	for name := range f.Grants {
		declared[pkitypes.GrantID(name)] = true
	}
	for id, g := range sorted(s.grants) {
		text := fmt.Sprintf("to %s from CA %s", g.To, g.Authority)
		if !g.Client && g.OIDC == nil {
			text += ", with a secret"
		}
		note(!declared[id] && g.HasUsesLeft(s.now) && !g.Invalidated && s.cas[g.Authority].Issues, "grants."+cmp.Or(g.Name, id), text)
	}
	for _, q := range s.quotas.Quotas {
		_, ok := f.Quotas.of(q.Keyspace)[q.Prefix]
		note(!ok, "quotas."+q.Keyspace+"."+q.Prefix)
	}
	if v := s.backups.Schedule; v != nil {
		note(f.Backup == nil, "backup")
		note(len(v.Recipients) > 0, "backup.recipients", v.Recipients...)
	}
	return list
}
