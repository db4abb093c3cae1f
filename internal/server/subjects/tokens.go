package subjects

import (
	"context"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/core"
)

var errUnknownToken = fault.New(fault.NotFound, "no Consul token has this ID").WithHint("see: holdfast credential list --kind consul-token")

// tokenOps returns the operation that creates a requested token, unless the token already exists.
func tokenOps(who policy.Principal, r *admintypes.ConsulToken, subject *access.Subject, now *access.View) ([]access.Op, error) {
	if r == nil {
		return nil, nil
	}
	if !slices.ContainsFunc(subject.Rules, func(r policy.Rule) bool { return r.Space.IsConsul() }) {
		return nil, errInvalid.WithHint("a Consul token has only the Consul permissions of its subject; add one, such as --consul-kv-ro PREFIX or --discover")
	}
	t := &access.SubjectToken{ID: access.SubjectTokenID(subject.Name, r.Digest), Digest: r.Digest, By: who.String(), Parent: authority.ParentOf(who)}
	if !r.Expires.IsZero() {
		t.Expires = max(r.Expires.UnixMilli(), 1)
	}
	if access.Get[*access.SubjectToken](now, t.ID) != nil {
		return nil, nil
	}
	return []access.Op{{Verb: access.Create, Object: t}}, nil
}

// RevokeToken deletes one Consul token of a subject.
func (s *Service) RevokeToken(ctx context.Context, who policy.Principal, id string) error {
	if err := s.authorize(who, policy.AccessManage); err != nil {
		return err
	}
	now, err := s.snapshot(ctx, who)
	if err != nil {
		return err
	}
	if access.Get[*access.SubjectToken](now.subjects, id) == nil {
		return errUnknownToken
	}
	_, err = s.o.Core.Access.Change(ctx, who, access.Change{Ops: []access.Op{{Verb: access.Delete, Object: access.Named(access.KindSubjectToken, id)}}})
	return err
}

// TokenCredentials adds the Consul tokens of subjects to the inventory of credentials.
func TokenCredentials(c *core.Core, system policy.Principal) authority.CredentialRows {
	const kind = admintypes.KindConsulToken
	names := func(ctx context.Context, subject string) (ids []string, _ error) {
		found, err := c.Access.Read(ctx, system, core.AccessRequest{})
		if err != nil {
			return nil, err
		}
		for _, t := range access.Select(found.View, func(t *access.SubjectToken) bool { return subject == "" || t.Subject() == subject }) {
			ids = append(ids, t.ID)
		}
		return ids, nil
	}
	read := func(ctx context.Context, id string, _ []byte) (*pkitypes.Credential, error) {
		found, err := c.Access.Read(ctx, system, core.AccessRequest{Serializable: true})
		if err != nil {
			return nil, err
		}
		t := access.Get[*access.SubjectToken](found.View, id)
		if t == nil {
			return nil, nil
		}
		return &pkitypes.Credential{
			ID: kind + "/" + id, Kind: kind, Subject: t.Subject(), By: t.By, Parent: t.Parent,
			Created: timeOf(t.Created), Expires: timeOf(t.Expires), LastUsed: timeOf(t.LastUsed),
		}, nil
	}
	return authority.CredentialRows{Prefix: kind + "/", Kinds: []string{kind}, Names: names, Read: read}
}

func timeOf(milliseconds int64) time.Time {
	if milliseconds == 0 {
		return time.Time{}
	}
	return time.UnixMilli(milliseconds).UTC()
}
