package memberkeys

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
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/acme"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// Secret manages the secret that encrypts all replicated secrets. A rotation has three
// steps: each member receives the new secret over a peer connection, a row marks that secret as
// active, and the leader re-encrypts the secrets in the state. The cluster secret is never written
// to the Raft log. Members keep previous secrets in order to decrypt older backups and log entries.
type Secret struct {
	member.Runtime
	Data      *datadir.Dir
	Keys      *seal.Boxes
	Core      *core.Core // nil until the state is open, as is Authority
	Authority *authority.Authority
	peers     atomic.Pointer[replica.Replica] // nil while the member is starting

	storeMu sync.Mutex // serializes writes to the secrets file, since peers may call concurrently
}

// MethodSecret is the peer call in which both sides send all the secrets that they have. The last
// secret in the response is the responder's active secret.
const MethodSecret = "node/secret"

// serve handles a MethodSecret call from another member.
func (s *Secret) serve(_ context.Context, _ policy.Principal, sent []byte) ([]byte, error) {
	if err := s.learn(sent); err != nil {
		return nil, err
	}
	return s.Keys.Keys(), nil
}

// learn stores any new secrets on disk before it makes them available for use.
func (s *Secret) learn(sent []byte) error {
	s.storeMu.Lock()
	defer s.storeMu.Unlock()
	next, err := seal.NewBoxes(s.Keys.Keys())
	if err != nil {
		return err
	}
	if added, err := next.Add(sent); err != nil || !added {
		return err
	}
	if err := bootstrap.StoreSecret(s.Data, next.Keys()); err != nil {
		return err
	}
	_, err = s.Keys.Add(sent)
	return err
}

// exchange synchronizes the secrets of this member and another member. The method returns the name
// of the other member's active secret.
func (s *Secret) exchange(ctx context.Context, member uint64) (seals string, err error) {
	answer, err := s.peers.Load().Call(ctx, member, MethodSecret, s.Keys.Keys())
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
func (s *Secret) exchangeAll(ctx context.Context) (away, others []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	members, err := s.Members(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, m := range members {
		if m.ID == s.MemberID() {
			continue
		}
		seals, answers, err := s.exchangeIfReachable(ctx, m)
		if err != nil {
			return away, others, fmt.Errorf("member %s: %w", m.Name, err)
		}
		if !answers {
			away = append(away, cmp.Or(m.Name, admintypes.HexID(m.ID)))
			continue
		}
		if seals != s.Keys.ActiveName() {
			others = append(others, m.Name)
		}
	}
	return away, others, nil
}

// exchangeIfReachable retries until the member responds or is considered unreachable. A member that
// has just exited does not respond but is not yet considered unreachable.
func (s *Secret) exchangeIfReachable(ctx context.Context, m state.Member) (seals string, answers bool, err error) {
	for m.Name != "" && !slices.ContainsFunc(s.Core.Membership.Disconnected(), func(x state.Member) bool { return x.ID == m.ID }) {
		if seals, err = s.exchange(ctx, m.ID); err == nil {
			return seals, true, nil
		}
		if !wait.For(ctx, member.ClockPeriod) {
			return "", false, err
		}
	}
	return "", false, nil
}

// Rotate starts a rotation by creating a new cluster secret. Every member then switches to the new
// secret in the follow method.
func (s *Secret) Rotate(ctx context.Context, who policy.Principal) (answer admintypes.SecretRotation, err error) {
	status, err := s.Core.Status(ctx, member.Self)
	if err != nil {
		return answer, err
	}
	if status.FeatureLevel < state.SecretLevel {
		return answer, state.ErrFeatureLevel.WithHint("upgrade every member to this release and finish the upgrade; check the progress with: holdfast upgrade status")
	}
	row, revision, err := s.Authority.SecretRow(ctx, false)
	if err != nil {
		return answer, err
	}
	if row != nil && !row.Done {
		return answer, pkitypes.ErrSecretRotating.WithHint("check the progress with: holdfast rotate status")
	}
	next := make([]byte, bootstrap.SecretSize)
	if _, err := io.ReadFull(s.Env.Rand, next); err != nil {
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
	if err := s.Authority.SharedSecrets.PutSecretRow(ctx, revision, authority.SecretRow{Key: name.ActiveName(), Since: s.Env.Now().UTC(), By: who.String()}); err != nil {
		return answer, err
	}
	if err := s.Follow(ctx); err != nil {
		return answer, err
	}
	return s.Describe(ctx)
}

// Describe returns the progress of the rotation.
func (s *Secret) Describe(ctx context.Context) (answer admintypes.SecretRotation, err error) {
	row, _, err := s.Authority.SecretRow(ctx, false)
	if err != nil || row == nil {
		return answer, err
	}
	answer = admintypes.SecretRotation{Since: &row.Since, By: row.By, Done: row.Done}
	for _, m := range s.Core.Membership.Disconnected() {
		answer.Away = append(answer.Away, cmp.Or(m.Name, admintypes.HexID(m.ID)))
	}
	return answer, nil
}

var errNoSecret = fault.New(fault.Unavailable, "the cluster secret was rotated, but this member has not received the new secret yet")

// Follow switches this member to the secret that the state marks as active.
func (s *Secret) Follow(ctx context.Context) error {
	row, _, err := s.Authority.SecretRow(ctx, true)
	if err != nil || row == nil || row.Key == s.Keys.ActiveName() {
		return err
	}
	if !s.Keys.Use(row.Key) {
		if _, _, err := s.exchangeAll(ctx); !s.Keys.Use(row.Key) {
			return errors.Join(err, errNoSecret)
		}
	}
	s.storeMu.Lock()
	err = bootstrap.StoreSecret(s.Data, s.Keys.Keys())
	s.storeMu.Unlock()
	if err != nil {
		return err
	}
	s.Env.Log.Info("the cluster secret was rotated", "by", row.By)
	if _, err := s.Core.EncryptionInForce(); err != nil { // it was read at startup, before the secret was available
		s.Env.Log.Warn("restarting the member because the encryption configuration could not be decrypted at startup", "error", err)
		s.Life.Cancel(member.ErrStartAgain)
	}
	return nil
}

// reseal re-encrypts everything that is encrypted with a previous secret. The method runs on the
// leader, once every reachable member uses the new secret.
func (s *Secret) reseal(ctx context.Context) error {
	row, revision, err := s.Authority.SecretRow(ctx, true)
	if err != nil || row == nil || row.Done || row.Key != s.Keys.ActiveName() || !s.peers.Load().Status().Self {
		return err
	}
	if _, others, err := s.exchangeAll(ctx); err != nil || len(others) > 0 {
		return err
	}
	changed, err := s.Authority.SharedSecrets.Reseal(ctx, s.Keys, SealedRows())
	if err != nil || changed > 0 {
		return err // the next pass picks up concurrent writes
	}
	row.Done = true
	if err := s.Authority.SharedSecrets.PutSecretRow(ctx, revision, *row); err != nil {
		return err
	}
	s.Env.Log.Info("finished re-encrypting data with the new cluster secret")
	return nil
}

// SealedRows lists all rows that are encrypted with the cluster secret.
func SealedRows() []authority.SealedRows {
	rows := slices.Concat(authority.OwnSealedRows(), acme.SealedRows())
	for key, purpose := range backup.SealedRows() {
		rows = append(rows, authority.SealedRows{Prefix: key, Purpose: purpose})
	}
	return rows
}

// Run calls follow and reseal every second until the member stops.
func (s *Secret) Run() {
	if !s.Life.AwaitReady() {
		return
	}
	lastLogged := ""
	for {
		select {
		case <-s.Life.Ctx.Done():
			return
		case <-s.Life.Grid.Next(member.SlowPeriod):
		}
		ctx, cancel := context.WithTimeout(s.Life.Ctx, 30*time.Second)
		err := s.Follow(ctx)
		if err == nil {
			err = s.reseal(ctx)
		}
		cancel()
		if err == nil {
			lastLogged = ""
		} else if text := err.Error(); text != lastLogged && s.Life.Ctx.Err() == nil {
			lastLogged = text
			s.Env.Log.Warn("the cluster secret rotation is blocked; retrying every second", "error", err, "hint", fault.From(err).Hint)
		}
	}
}

// Unseal decrypts rows that Apply needs. Every member must reach the same result, so a member that
// was down during a rotation blocks until a peer sends the new secret.
func (s *Secret) Unseal(purpose, place string, sealed []byte) ([]byte, error) {
	plain, err := s.Keys.Open(purpose, place, sealed)
	for waits := 0; err != nil; waits++ {
		r := s.peers.Load()
		if r == nil || s.Life.Ctx.Err() != nil {
			return nil, state.ErrSecretPending
		}
		if s.askPeers(r) {
			return s.Keys.Open(purpose, place, sealed) // no peer has any more secrets
		}
		if plain, err = s.Keys.Open(purpose, place, sealed); err == nil {
			break
		}
		if waits%100 == 0 {
			s.Env.Log.Warn("this member was down during a cluster secret rotation and is waiting for a peer to send the new secret", "row", place)
		}
		wait.For(s.Life.Ctx, member.ClockPeriod)
	}
	return plain, err
}

// askPeers exchanges secrets with each connected peer. askPeers reports whether all peers
// responded.
func (s *Secret) askPeers(r *replica.Replica) (all bool) {
	all = true
	for _, p := range r.Status().Peers {
		ctx, cancel := context.WithTimeout(s.Life.Ctx, member.SlowPeriod)
		if _, err := s.exchange(ctx, p.ID); err != nil {
			all = false
		}
		cancel()
	}
	return all
}

// Attach lets the members exchange secrets once the replica is open.
func (s *Secret) Attach(r *replica.Replica) {
	r.Handle(MethodSecret, s.serve)
	s.peers.Store(r)
}
