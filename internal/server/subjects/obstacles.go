package subjects

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// A request can fail although its caller has the permission. This file finds those obstacles: the
// spelling of the key, the lack of a credential, and the state of the cluster.

// answer returns whether a member would accept the request now, and the reason.
func (s *Service) answer(ctx context.Context, q question) (allowed bool, reason string, err error) {
	if q.hasUncleanKey() {
		return s.refuseUncleanKey(ctx, q)
	}

	authenticated := s.authenticate(&q)
	allowed, reason, err = s.decide(q)
	if err != nil || !allowed {
		return false, reason, err
	}

	if !authenticated {
		return false, fmt.Sprintf("%s has no valid certificate or other credential for this request; otherwise it would be allowed, because %s", q.identity.Name, reason), nil
	}
	obstacle, err := s.clusterObstacle(ctx, &q)
	if err != nil || obstacle != "" {
		return false, fmt.Sprintf("%s; otherwise it would be allowed, because %s", obstacle, reason), err
	}
	return true, reason, nil
}

// hasUncleanKey reports whether /v1/kv/ refuses the write because of its key.
func (q *question) hasUncleanKey() bool {
	if q.verb != policy.Write || q.resource.Space != policy.Key {
		return false
	}
	key := q.resource.Name
	if q.resource.Prefix {
		key += "key" // The prefix may end within an element, as in "app/." for "app/.lock".
	}
	return !consultypes.CleanKey(key)
}

// refuseUncleanKey denies a put of an unclean key. It does not conceal that a deletion, which drops a
// leading slash, may succeed.
func (s *Service) refuseUncleanKey(ctx context.Context, q question) (allowed bool, reason string, err error) {
	reason = `/v1/kv/ refuses to write a key that begins with "/", or contains "//" or an element "." or ".."`
	key, found := strings.CutPrefix(q.resource.Name, "/")
	if !found || key == "" {
		return false, reason, nil
	}

	q.resource.Name = key
	if q.hasUncleanKey() {
		return false, reason, nil
	}
	if allowed, _, err = s.answer(ctx, q); allowed {
		reason += fmt.Sprintf("; writing %q is allowed, and `kv delete` drops the slash", key)
	}
	return false, reason, err
}

// authenticate reports whether the identity has a credential with which it can send the request. If
// that is only a password, it changes the caller of q to a user that has logged in.
func (s *Service) authenticate(q *question) bool {
	if s.o.Mode != config.ModeServer {
		return true // The certificates of the other modes come from CAs that the cluster does not manage.
	}

	now := s.o.Authority.Now()
	isConsul := q.resource.Space.IsConsul()
	usable := func(c pkitypes.Credential) bool {
		if !c.Expires.IsZero() && !c.Expires.After(now) {
			return false
		}
		switch c.Kind {
		case admintypes.KindConsulToken:
			return isConsul
		case "client-grant", "standby":
			return false // They extend a certificate, and cannot replace it.
		}
		return true // It is a certificate, or a grant with which a job obtains a certificate.
	}
	if slices.ContainsFunc(q.identity.Credentials, usable) {
		return true
	}

	// The holder of any client certificate can log in with the password, and then acts only as the user.
	if user := q.identity.User; user != nil && user.Password && q.users.Enabled() && !isConsul {
		q.who = q.who.WithUser(q.identity.Name, q.users.Revision(), true)
		return true
	}
	return false
}

// clusterObstacle returns why the cluster now refuses the request from every caller, or "".
func (s *Service) clusterObstacle(ctx context.Context, q *question) (obstacle string, err error) {
	if !q.changesData() {
		return "", nil
	}
	err = s.o.Core.Examine(func(m *state.Machine) error {
		switch {
		case m.ReadOnly() != nil:
			obstacle = "the cluster is read-only"
		case m.HasAlarm(state.AlarmCorrupt) && (q.resource.Space == policy.EtcdKey || q.resource.Space == policy.Key):
			obstacle = "the CORRUPT alarm is raised"
		case m.HasAlarm(state.AlarmNoSpace) && q.resource.Space == policy.EtcdKey:
			obstacle = "the NOSPACE alarm is raised, so keys can only be deleted"
		}
		return nil
	})
	if err != nil || obstacle != "" {
		return obstacle, err
	}
	return s.quotaObstacle(ctx, q.resource)
}

// quotaObstacle returns why a quota refuses every value for a key, or "". It does not name the prefix,
// because only those who may read a prefix see its quota.
func (s *Service) quotaObstacle(ctx context.Context, r policy.Resource) (obstacle string, err error) {
	var space mvcc.SpaceID
	switch r.Space {
	case policy.EtcdKey:
		space = mvcc.SpaceEtcd
	case policy.Key:
		space = mvcc.SpaceConsulKV
	default:
		return "", nil
	}

	full, err := s.o.Core.Prefixes.IsFull(ctx, space, []byte(r.Name))
	if err != nil || !full {
		return "", err
	}
	return "the quota of its prefix is used up, so keys can only be deleted", nil
}

// changesData reports whether the request changes what a read-only cluster keeps unchanged.
func (q *question) changesData() bool {
	switch r := &q.resource; r.Space {
	case policy.Control:
		return slices.Contains([]policy.Action{policy.LeaseCreate, policy.LeaseRenew, policy.AuthAdmin, policy.AccessManage}, r.Action)
	case policy.EtcdKey, policy.Key, policy.Node, policy.Service, policy.Session, policy.ACL:
		return q.verb == policy.Write
	}
	return false
}
