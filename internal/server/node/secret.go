package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/acme"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// clusterSecret manages the secret that encrypts all replicated secrets. A rotation has three
// steps: each member receives the new secret over a peer connection, a row marks that secret as
// active, and the leader re-encrypts the secrets in the state. The cluster secret is never written
// to the Raft log. Members keep previous secrets in order to decrypt older backups and log entries.
type clusterSecret struct {
	keys      *seal.Boxes
	data      *datadir.Dir
	member    uint64
	env       Env
	life      *lifetime
	core      *core.Core
	authority *authority.Authority
	replica   atomic.Pointer[replica.Replica] // nil while the member is starting

	storeMu sync.Mutex // serializes writes to the secrets file, since peers may call concurrently
}

// methodSecret is the peer call in which both sides send all the secrets that they have. The last
// secret in the response is the responder's active secret.
const methodSecret = "node/secret"

// serve handles a methodSecret call from another member.
func (s *clusterSecret) serve(_ context.Context, _ policy.Principal, sent []byte) ([]byte, error) {
	if err := s.learn(sent); err != nil {
		return nil, err
	}
	return s.keys.Keys(), nil
}

// learn stores any new secrets on disk before it makes them available for use.
func (s *clusterSecret) learn(sent []byte) error {
	s.storeMu.Lock()
	defer s.storeMu.Unlock()
	next, err := seal.NewBoxes(s.keys.Keys())
	if err != nil {
		return err
	}
	if added, err := next.Add(sent); err != nil || !added {
		return err
	}
	if err := bootstrap.StoreSecret(s.data, next.Keys()); err != nil {
		return err
	}
	_, err = s.keys.Add(sent)
	return err
}

// exchange synchronizes the secrets of this member and another member. The method returns the name
// of the other member's active secret.
func (s *clusterSecret) exchange(ctx context.Context, member uint64) (seals string, err error) {
	answer, err := s.replica.Load().Call(ctx, member, methodSecret, s.keys.Keys())
	if err != nil {
		return "", err
	}
	theirs, err := seal.NewBoxes(answer)
	if err != nil {
		return "", err
	}
	return theirs.ActiveName(), s.learn(answer)
}

// exchangeAll exchanges secrets with every other member. exchangeAll returns the members that are
// unreachable and the members whose active secret differs from this member's.
func (s *clusterSecret) exchangeAll(ctx context.Context) (away, others []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	members, err := s.core.Membership.Members(ctx, system, false)
	if err != nil {
		return nil, nil, err
	}
	for _, m := range members {
		if m.ID == s.member {
			continue
		}
		seals, answers, err := s.exchangeIfReachable(ctx, m)
		if err != nil {
			return away, others, fmt.Errorf("member %s: %w", m.Name, err)
		}
		if !answers {
			away = append(away, cmp.Or(m.Name, HexID(m.ID)))
			continue
		}
		if seals != s.keys.ActiveName() {
			others = append(others, m.Name)
		}
	}
	return away, others, nil
}

// exchangeIfReachable retries until the member responds or is considered unreachable. A member that
// has just exited does not respond but is not yet considered unreachable.
func (s *clusterSecret) exchangeIfReachable(ctx context.Context, m state.Member) (seals string, answers bool, err error) {
	for m.Name != "" && !slices.ContainsFunc(s.core.Membership.Disconnected(), func(x state.Member) bool { return x.ID == m.ID }) {
		if seals, err = s.exchange(ctx, m.ID); err == nil {
			return seals, true, nil
		}
		select {
		case <-ctx.Done():
			return "", false, err
		case <-time.After(clockPeriod):
		}
	}
	return "", false, nil
}

// rotate starts a rotation by creating a new cluster secret. Every member then switches to the new
// secret in the follow method.
func (s *clusterSecret) rotate(ctx context.Context, who policy.Principal) (answer admintypes.SecretRotation, err error) {
	status, err := s.core.Status(ctx, system)
	if err != nil {
		return answer, err
	}
	if status.FeatureLevel < state.SecretLevel {
		return answer, state.ErrFeatureLevel.WithHint("upgrade every member to this release and finish the upgrade; check the progress with: holdfast upgrade status")
	}
	row, revision, err := s.authority.SecretRow(ctx, false)
	if err != nil {
		return answer, err
	}
	if row != nil && !row.Done {
		return answer, pkitypes.ErrSecretRotating.WithHint("check the progress with: holdfast rotate status")
	}
	next := make([]byte, bootstrap.SecretSize)
	if _, err := io.ReadFull(s.env.Rand, next); err != nil {
		return answer, err
	}
	name, err := seal.NewBoxes(next)
	if err != nil {
		return answer, err
	}
	if err := s.learn(next); err != nil {
		return answer, err
	}
	if _, _, err := s.exchangeAll(ctx); err != nil { // a secret is not used until a row names it
		return answer, fmt.Errorf("the cluster secret was not rotated: %w", err)
	}
	if err := s.authority.SharedSecrets.PutSecretRow(ctx, revision, authority.SecretRow{Key: name.ActiveName(), Since: s.env.Now().UTC(), By: who.String()}); err != nil {
		return answer, err
	}
	if err := s.follow(ctx); err != nil {
		return answer, err
	}
	return s.describe(ctx)
}

// describe returns the progress of the rotation.
func (s *clusterSecret) describe(ctx context.Context) (answer admintypes.SecretRotation, err error) {
	row, _, err := s.authority.SecretRow(ctx, false)
	if err != nil || row == nil {
		return answer, err
	}
	answer = admintypes.SecretRotation{Since: &row.Since, By: row.By, Done: row.Done}
	for _, m := range s.core.Membership.Disconnected() {
		answer.Away = append(answer.Away, cmp.Or(m.Name, HexID(m.ID)))
	}
	return answer, nil
}

var errNoSecret = fault.New(fault.Unavailable, "the cluster secret was rotated, but this member has not received the new secret yet")

// follow switches this member to the secret that the state marks as active.
func (s *clusterSecret) follow(ctx context.Context) error {
	row, _, err := s.authority.SecretRow(ctx, true)
	if err != nil || row == nil || row.Key == s.keys.ActiveName() {
		return err
	}
	if !s.keys.Use(row.Key) {
		if _, _, err := s.exchangeAll(ctx); !s.keys.Use(row.Key) {
			return errors.Join(err, errNoSecret)
		}
	}
	s.storeMu.Lock()
	err = bootstrap.StoreSecret(s.data, s.keys.Keys())
	s.storeMu.Unlock()
	if err != nil {
		return err
	}
	s.env.Log.Info("the cluster secret was rotated", "by", row.By)
	if _, err := s.core.EncryptionInForce(); err != nil { // it was read at startup, before the secret was available
		s.env.Log.Warn("restarting the member because the encryption configuration could not be decrypted at startup", "error", err)
		s.life.cancel(ErrStartAgain)
	}
	return nil
}

// reseal re-encrypts everything that is encrypted with a previous secret. The method runs on the
// leader, once every reachable member uses the new secret.
func (s *clusterSecret) reseal(ctx context.Context) error {
	row, revision, err := s.authority.SecretRow(ctx, true)
	if err != nil || row == nil || row.Done || row.Key != s.keys.ActiveName() || !s.replica.Load().Status().Self {
		return err
	}
	if _, others, err := s.exchangeAll(ctx); err != nil || len(others) > 0 {
		return err
	}
	changed, err := s.authority.SharedSecrets.Reseal(ctx, s.keys, sealedRows())
	if err != nil || changed > 0 {
		return err // the next pass picks up concurrent writes
	}
	row.Done = true
	if err := s.authority.SharedSecrets.PutSecretRow(ctx, revision, *row); err != nil {
		return err
	}
	s.env.Log.Info("finished re-encrypting data with the new cluster secret")
	return nil
}

// sealedRows lists all rows that are encrypted with the cluster secret.
func sealedRows() []authority.SealedRows {
	rows := slices.Concat(authority.OwnSealedRows(), acme.SealedRows())
	for key, purpose := range backup.SealedRows() {
		rows = append(rows, authority.SealedRows{Prefix: key, Purpose: purpose})
	}
	return rows
}

// run calls follow and reseal every second until the member stops.
func (s *clusterSecret) run() {
	if !s.life.awaitReady() {
		return
	}
	lastLogged := ""
	for {
		select {
		case <-s.life.ctx.Done():
			return
		case <-s.life.grid.Next(slowPeriod):
		}
		ctx, cancel := context.WithTimeout(s.life.ctx, 30*time.Second)
		err := s.follow(ctx)
		if err == nil {
			err = s.reseal(ctx)
		}
		cancel()
		if err == nil {
			lastLogged = ""
		} else if text := err.Error(); text != lastLogged && s.life.ctx.Err() == nil {
			lastLogged = text
			s.env.Log.Warn("the cluster secret rotation is blocked; retrying every second", "error", err, "hint", fault.From(err).Hint)
		}
	}
}

// unseal decrypts rows that Apply needs. Every member must reach the same result, so a member that
// was down during a rotation blocks until a peer sends the new secret.
func (s *clusterSecret) unseal(purpose, place string, sealed []byte) ([]byte, error) {
	plain, err := s.keys.Open(purpose, place, sealed)
	for waits := 0; err != nil; waits++ {
		r := s.replica.Load()
		if r == nil || s.life.ctx.Err() != nil {
			return nil, state.ErrSecretPending
		}
		if s.askPeers(r) {
			return s.keys.Open(purpose, place, sealed) // no peer has any more secrets
		}
		if plain, err = s.keys.Open(purpose, place, sealed); err == nil {
			break
		}
		if waits%100 == 0 {
			s.env.Log.Warn("this member was down during a cluster secret rotation and is waiting for a peer to send the new secret", "row", place)
		}
		select {
		case <-s.life.ctx.Done():
		case <-time.After(clockPeriod):
		}
	}
	return plain, err
}

// askPeers exchanges secrets with each connected peer. askPeers reports whether all peers
// responded.
func (s *clusterSecret) askPeers(r *replica.Replica) (all bool) {
	all = true
	for _, p := range r.Status().Peers {
		ctx, cancel := context.WithTimeout(s.life.ctx, slowPeriod)
		if _, err := s.exchange(ctx, p.ID); err != nil {
			all = false
		}
		cancel()
	}
	return all
}
