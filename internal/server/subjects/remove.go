package subjects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
)

// maxCommonName is the size of the longest common name: 64 characters in UTF-8.
const maxCommonName = 256

var (
	errSelf = fault.New(fault.Conflict, "an identity cannot remove itself").
		WithHint("run the command as another admin")
	errHostAdmin = fault.New(fault.Conflict, "members issue admin certificates with this name for their own hosts, and would replace them").
			WithHint("to end the access of a host, remove its member; to revoke one certificate, use `holdfast credential revoke`")
	errRootUser = fault.New(fault.Conflict, "the etcd user root cannot be removed while user authentication is enabled")
	errRemains  = fault.New(fault.Conflict, "the identity keeps getting new credentials").
			WithHint("stop whatever adds it, and remove it again")
)

// Remove ends all access of an identity. The removal is complete when the result has no Next.
func (s *Service) Remove(ctx context.Context, who policy.Principal, r admintypes.AccessRemove) (*admintypes.AccessRemoved, error) {
	if err := s.authorize(who, policy.AccessManage); err != nil {
		return nil, err
	}
	out := &admintypes.AccessRemoved{Name: r.Name, Kind: r.Kind, Revoked: []pkitypes.Revoked{}}
	for try := range maxTries {
		all, now, err := s.identities(ctx, who, r.Name)
		if err != nil {
			return nil, err
		}
		out.Unenforced = s.o.Mode == config.ModeEtcd && !now.users.Enabled()
		i, err := find(all, r.Name, out.Kind)
		if err == nil && i != nil && r.Unrecorded && isHostAdmin(i) {
			i = nil // the members' own certificates stay valid
		}
		if err == nil && i != nil {
			err = checkRemovable(who, i, all, now)
		}
		if err == nil && r.Unrecorded && try == 0 && r.From == "" {
			err = s.checkUnrecorded(ctx, who, r)
		}
		if err == nil && (r.Unrecorded || i != nil && i.Kind != admintypes.KindUser) && try == 0 && r.From == "" {
			err = s.revokeUnrecorded(ctx, who, r, out)
		}
		switch {
		case err != nil:
			return nil, err
		case i == nil && try > 0:
			return out, nil
		case i == nil:
			return s.removeRemains(ctx, who, r, all, out)
		}
		if out.Kind = i.Kind; try == 0 {
			out.Roles = i.Roles
		}
		if err := s.revoke(ctx, who, i, r.From, out); err != nil || out.Next != "" {
			return out, err
		}
		if err := s.delete(ctx, who, i, out); err != nil && s.o.Core.FailedOver() {
			return nil, fault.From(err).WithHint("this cluster has failed over, so a revocation applies only to this cluster; " +
				"repeat the command on the new cluster, whose address `holdfast status` shows")
		} else if err != nil {
			return nil, err
		}
	}
	return nil, errRemains
}

// removeRemains handles a name that has no access to the cluster itself. The name can still have
// grants, or the certificates from named CAs that an interrupted removal has left.
func (s *Service) removeRemains(ctx context.Context, who policy.Principal, r admintypes.AccessRemove, all []*admintypes.Identity, out *admintypes.AccessRemoved) (*admintypes.AccessRemoved, error) {
	otherKind := slices.ContainsFunc(all, func(i *admintypes.Identity) bool { return i.Name == r.Name })
	if out.Unrecorded = r.Unrecorded; otherKind && r.Unrecorded && r.From == "" {
		return out, nil // the grants belong to the other identity
	}
	if s.o.Mode == config.ModeServer && (r.From != "" || !otherKind) {
		out.Kind = cmp.Or(r.Kind, kindClient)
		if err := s.revokeJoinTokens(ctx, who, out); err != nil {
			return nil, err
		}
		if err := s.revokeGrants(ctx, who, r.From, out); err != nil {
			return nil, err
		}
		if r.Unrecorded && out.Next == "" {
			out.Kind = r.Kind
			return out, s.o.Authority.NoteRemovedName(ctx, r.Name)
		}
		if r.From != "" || out.Next != "" || len(out.Revoked)+len(out.Grants)+len(out.JoinTokens) > 0 {
			return out, nil
		}
	}
	if s.o.Mode == config.ModeServer {
		return nil, errUnknown.WithHint("check the name %q with `holdfast access list`. If a recovery has lost the records of its certificates, add --unrecorded", r.Name)
	}
	return nil, unknown(r.Name)
}

// checkUnrecorded returns an error unless all members can apply r.Unrecorded, and audits the request.
func (s *Service) checkUnrecorded(ctx context.Context, who policy.Principal, r admintypes.AccessRemove) error {
	switch {
	case s.o.Mode != config.ModeServer || r.Kind == admintypes.KindUser:
		return errInvalid.WithHint("--unrecorded applies only to the certificates of `holdfast server`")
	case r.Name == "" || len(r.Name) > maxCommonName:
		return errInvalid.WithHint("the name must have 1 to %d bytes", maxCommonName)
	}
	if err := s.o.Authority.Revoker.CheckCutoffs(ctx); err != nil {
		return err
	}
	return s.o.Core.RecordControl(who, "certificate revoke", fmt.Sprintf("unrecorded certificates of %q (%s)", r.Name, cmp.Or(r.Kind, "all kinds")))
}

// revokeUnrecorded revokes the unrecorded certificates with the name in r. They may be of another kind
// than the name's identity.
func (s *Service) revokeUnrecorded(ctx context.Context, who policy.Principal, r admintypes.AccessRemove, out *admintypes.AccessRemoved) error {
	kinds := []string{kindClient, kindAgent, kindKMS, kindAdmin} // the last may include the caller's certificate
	if r.Kind != "" {
		kinds = []string{r.Kind}
	}
	for _, kind := range kinds {
		revoked, err := s.o.Authority.Revoker.Revoke(ctx, who, authority.RevokeRequest{Authority: kind, CommonName: r.Name, Reason: authority.RemovalReason, Unrecorded: true})
		if err != nil && !errors.Is(err, pkitypes.ErrNoSuchCertificate) { // the role may have no issuer yet
			return err
		}
		out.Revoked = append(out.Revoked, revoked...)
	}
	return nil
}

// isHostAdmin reports whether members issue the certificates of i for their own hosts.
func isHostAdmin(i *admintypes.Identity) bool {
	return i.Kind == kindAdmin && slices.ContainsFunc(i.Credentials, func(c pkitypes.Credential) bool { return c.Via == "host" })
}

// checkRemovable returns an error if removing i would lock out the admins, or could not succeed.
func checkRemovable(who policy.Principal, i *admintypes.Identity, all []*admintypes.Identity, now snapshot) error {
	otherAdmin := func(o *admintypes.Identity) bool { return o != i && o.Kind == kindAdmin && o.Certificates > 0 }
	switch {
	case i.Kind == kindAdmin && !slices.ContainsFunc(all, otherAdmin):
		return pkitypes.ErrLastAdmin.WithHint("add another admin first: holdfast access add NAME --role admin")
	case isHostAdmin(i):
		return errHostAdmin
	case i.User != nil && i.Name == state.RootName && now.users.Enabled():
		return errRootUser
	case i.Kind == admintypes.KindUser && i.Name == who.User(), i.Kind == authority.Roles()[who.Role()] && i.Name == who.Name():
		return errSelf
	}
	return nil
}

// revoke revokes the certificates, tokens and grants of i. Members close the connections of a
// revoked certificate, which ends its watches and blocking queries.
func (s *Service) revoke(ctx context.Context, who policy.Principal, i *admintypes.Identity, from string, out *admintypes.AccessRemoved) error {
	if i.Kind == admintypes.KindUser {
		return nil
	}
	if err := s.o.Authority.NoteRemovedName(ctx, i.Name); err != nil {
		return err
	}
	if i.Managed { // the subject may be added again with fewer permissions
		if err := s.o.Authority.GuardChange(ctx, "subjects."+i.Name, nil, i.Gains(admintypes.Permissions{})); err != nil {
			return err
		}
	}
	revoked, err := s.o.Authority.Revoker.Revoke(ctx, who, authority.RevokeRequest{Authority: i.Kind, CommonName: i.Name, Reason: authority.RemovalReason})
	if err != nil && !errors.Is(err, pkitypes.ErrNoSuchCertificate) {
		return err
	}
	if out.Revoked = append(out.Revoked, revoked...); i.Kind == kindAdmin {
		if err := s.revokeJoinTokens(ctx, who, out); err != nil {
			return err
		}
	}
	return s.revokeGrants(ctx, who, from, out)
}

// revokeJoinTokens revokes the unused join tokens that out.Name has requested. Each of them would
// make its holder an admin again.
func (s *Service) revokeJoinTokens(ctx context.Context, who policy.Principal, out *admintypes.AccessRemoved) error {
	for q, more := (pkitypes.CredentialQuery{Kind: "join-token"}), true; more; more = q.From != "" {
		page, err := s.o.Authority.Inventory.Credentials(ctx, q)
		if err != nil {
			return err
		}
		for _, c := range page.Credentials {
			if !c.CreatedBy(out.Name) || c.Member != "" {
				continue
			}
			id := strings.TrimPrefix(c.ID, q.Kind+"/")
			if err := s.o.Authority.Joining.RevokeToken(ctx, who, id); err != nil && !errors.Is(err, pkitypes.ErrNoSuchToken) {
				return err
			}
			out.JoinTokens = append(out.JoinTokens, id)
		}
		q.From = page.Next
	}
	return nil
}

// revokeGrants revokes the grants to out.Name, and the certificates that were issued under those
// grants. A grant to a client certificate belongs only to the client with that name. If a grant has
// more than one page of certificates, revokeGrants sets out.Next and returns.
func (s *Service) revokeGrants(ctx context.Context, who policy.Principal, from string, out *admintypes.AccessRemoved) error {
	first, position, _ := strings.Cut(from, "/")
	grants, err := s.o.Authority.Grants.HeldBy(ctx, out.Name, first)
	if err != nil {
		return err
	}
	for _, g := range grants {
		if (g.Client || g.Authority == authority.ClientCA) && out.Kind != kindClient {
			continue
		}
		if g.Revoked == nil {
			if _, err := s.o.Authority.Grants.RevokeGrant(ctx, who, g.ID); err != nil {
				return err
			}
			out.Grants = append(out.Grants, g.ID)
		}
		if g.ID != first {
			position = ""
		}
		page, err := s.o.Authority.Revoker.RevokeGranted(ctx, who, g.ID, position, authority.RemovalReason)
		if err != nil {
			return err
		}
		if out.Revoked = append(out.Revoked, page.Revoked...); page.Next != "" {
			out.Next = g.ID + "/" + page.Next
			return nil
		}
	}
	return nil
}

// delete deletes what remains of i after its credentials have been revoked.
func (s *Service) delete(ctx context.Context, who policy.Principal, i *admintypes.Identity, out *admintypes.AccessRemoved) error {
	for _, standby := range i.Standbys {
		if err := s.o.Backups.ForgetStandby(ctx, who, standby); err != nil {
			return err
		}
		out.Standbys = append(out.Standbys, standby)
	}
	if i.User != nil {
		err := s.o.Core.Users.AuthChange(ctx, who, &state.AuthChange{Op: state.UserDelete, User: i.Name})
		if err != nil && !errors.Is(err, state.ErrUserNotFound) {
			return err
		}
		out.User = true
	}
	switch {
	case !i.Managed:
		return nil
	case i.Kind == admintypes.KindUser:
		err := s.o.Core.Users.AuthChange(ctx, who, &state.AuthChange{Op: state.RoleDelete, Role: rolePrefix + i.Name})
		if errors.Is(err, state.ErrRoleNotFound) {
			return nil
		}
		return err
	}
	change := access.Change{Ops: []access.Op{{Verb: access.Delete, Object: access.Named(access.KindSubject, i.Name)}}}
	if _, err := s.o.Core.Access.Change(ctx, who, change); err != nil {
		return err
	}
	for _, c := range i.Credentials { // deleted together with the subject
		if c.Kind == admintypes.KindConsulToken {
			out.ConsulTokens = append(out.ConsulTokens, c.ID)
		}
	}
	return s.o.Authority.SubjectsChanged(ctx)
}
