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

// clusterSecret is the secret under which replicated secrets are sealed. It is replaced in three steps: each member gets the next one over its
// connection to another member, a row names it as the one that seals, and the leader seals anew what is in the state. It is never in the log.
// Members keep former ones, to open backups and entries of the log from before.
type clusterSecret struct {
	keys      *seal.Boxes
	data      *datadir.Dir
	member    uint64
	env       Env
	life      *lifetime
	core      *core.Core
	authority *authority.Authority
	replica   atomic.Pointer[replica.Replica] // nil: the member is being opened

	storing sync.Mutex // held while the file of secrets is written: several members may call at once
}

// methodSecret is a call between members: both sides send the secrets that they have, and the answer ends with the one that seals there.
const methodSecret = "node/secret"

// serve answers another member.
func (s *clusterSecret) serve(_ context.Context, _ policy.Principal, sent []byte) ([]byte, error) {
	if err := s.learn(sent); err != nil {
		return nil, err
	}
	return s.keys.Keys(), nil
}

// learn stores secrets that are new to this member before it counts on them.
func (s *clusterSecret) learn(sent []byte) error {
	s.storing.Lock()
	defer s.storing.Unlock()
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

// exchange has this member and another one know the same secrets. It returns the name of the one that seals there.
func (s *clusterSecret) exchange(ctx context.Context, member uint64) (seals string, err error) {
	answer, err := s.replica.Load().Call(ctx, member, methodSecret, s.keys.Keys())
	if err != nil {
		return "", err
	}
	theirs, err := seal.NewBoxes(answer)
	if err != nil {
		return "", err
	}
	return theirs.Seals(), s.learn(answer)
}

// exchangeAll exchanges secrets with every other member. It returns those that do not answer, and those that seal under another one than this.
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
		seals, answers, err := s.exchangeUnlessAway(ctx, m)
		if err != nil {
			return away, others, fmt.Errorf("member %s: %w", m.Name, err)
		}
		if !answers {
			away = append(away, cmp.Or(m.Name, HexID(m.ID)))
			continue
		}
		if seals != s.keys.Seals() {
			others = append(others, m.Name)
		}
	}
	return away, others, nil
}

// exchangeUnlessAway tries until a member answers or counts as silent: one that has just ended does neither for a moment.
func (s *clusterSecret) exchangeUnlessAway(ctx context.Context, m state.Member) (seals string, answers bool, err error) {
	for m.Name != "" && !slices.ContainsFunc(s.core.Membership.Silent(), func(x state.Member) bool { return x.ID == m.ID }) {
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

// replace makes a new cluster secret. The rest is the work of follow, on every member.
func (s *clusterSecret) replace(ctx context.Context, who policy.Principal) (answer admintypes.SecretRotation, err error) {
	status, err := s.core.Status(ctx, system)
	if err != nil {
		return answer, err
	}
	if status.FeatureLevel < state.SecretLevel {
		return answer, state.ErrFeatureLevel.WithHint("every member has to run this release, and the upgrade has to be finished: holdfast upgrade status")
	}
	row, revision, err := s.authority.SecretRow(ctx, false)
	if err != nil {
		return answer, err
	}
	if row != nil && !row.Done {
		return answer, pkitypes.ErrSecretMoves.WithHint("see: holdfast rotate status")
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
	if _, _, err := s.exchangeAll(ctx); err != nil { // a secret that no row names seals nothing
		return answer, fmt.Errorf("nothing was replaced: %w", err)
	}
	if err := s.authority.SharedSecrets.PutSecretRow(ctx, revision, authority.SecretRow{Key: name.Seals(), Since: s.env.Now().UTC(), By: who.String()}); err != nil {
		return answer, err
	}
	if err := s.follow(ctx); err != nil {
		return answer, err
	}
	return s.describe(ctx)
}

// describe tells how far the replacement is.
func (s *clusterSecret) describe(ctx context.Context) (answer admintypes.SecretRotation, err error) {
	row, _, err := s.authority.SecretRow(ctx, false)
	if err != nil || row == nil {
		return answer, err
	}
	answer = admintypes.SecretRotation{Since: &row.Since, By: row.By, Done: row.Done}
	for _, m := range s.core.Membership.Silent() {
		answer.Away = append(answer.Away, cmp.Or(m.Name, HexID(m.ID)))
	}
	return answer, nil
}

var errNoSecret = fault.New(fault.Unavailable, "the cluster secret was replaced, and no member that answers has told this one the new one yet")

// follow has this member seal under the secret that the state names.
func (s *clusterSecret) follow(ctx context.Context) error {
	row, _, err := s.authority.SecretRow(ctx, true)
	if err != nil || row == nil || row.Key == s.keys.Seals() {
		return err
	}
	if !s.keys.Use(row.Key) {
		if _, _, err := s.exchangeAll(ctx); !s.keys.Use(row.Key) {
			return errors.Join(err, errNoSecret)
		}
	}
	s.storing.Lock()
	err = bootstrap.StoreSecret(s.data, s.keys.Keys())
	s.storing.Unlock()
	if err != nil {
		return err
	}
	s.env.Log.Info("the cluster secret was replaced", "by", row.By)
	if _, err := s.core.EncryptionInForce(); err != nil { // this start read it before it had the secret
		s.env.Log.Warn("the encryption configuration could not be opened before; the member is started again", "error", err)
		s.life.cancel(ErrStartAgain)
	}
	return nil
}

// reseal has the leader seal anew what is sealed under a former secret, once every member that answers uses the new one.
func (s *clusterSecret) reseal(ctx context.Context) error {
	row, revision, err := s.authority.SecretRow(ctx, true)
	if err != nil || row == nil || row.Done || row.Key != s.keys.Seals() || !s.replica.Load().Status().Self {
		return err
	}
	if _, others, err := s.exchangeAll(ctx); err != nil || len(others) > 0 {
		return err
	}
	changed, err := s.authority.SharedSecrets.Reseal(ctx, s.keys, sealedRows())
	if err != nil || changed > 0 {
		return err // the next pass finds nothing, or what was written meanwhile
	}
	row.Done = true
	if err := s.authority.SharedSecrets.PutSecretRow(ctx, revision, *row); err != nil {
		return err
	}
	s.env.Log.Info("nothing is sealed under a former cluster secret any more")
	return nil
}

// sealedRows lists all rows with secrets that are sealed under the cluster secret.
func sealedRows() []authority.SealedRows {
	rows := slices.Concat(authority.OwnSealedRows(), acme.SealedRows())
	for key, purpose := range backup.SealedRows() {
		rows = append(rows, authority.SealedRows{Prefix: key, Purpose: purpose})
	}
	return rows
}

// run follows each second.
func (s *clusterSecret) run() {
	if !s.life.awaitReady() {
		return
	}
	look := time.NewTicker(slowPeriod)
	defer look.Stop()
	said := ""
	for {
		select {
		case <-s.life.ctx.Done():
			return
		case <-look.C:
		}
		ctx, cancel := context.WithTimeout(s.life.ctx, 30*time.Second)
		err := s.follow(ctx)
		if err == nil {
			err = s.reseal(ctx)
		}
		cancel()
		if err == nil {
			said = ""
		} else if text := err.Error(); text != said && s.life.ctx.Err() == nil {
			said = text
			s.env.Log.Warn("the replacement of the cluster secret waits; trying again each second", "error", err, "hint", fault.From(err).Hint)
		}
	}
}

// unseal opens rows that Apply needs. Every member has to come to the same result, so one that was off while the secret was replaced waits for
// another member that tells it the new one.
func (s *clusterSecret) unseal(purpose, place string, sealed []byte) ([]byte, error) {
	plain, err := s.keys.Open(purpose, place, sealed)
	for waits := 0; err != nil; waits++ {
		r := s.replica.Load()
		if r == nil || s.life.ctx.Err() != nil {
			return nil, state.ErrSecretPending
		}
		if s.askPeers(r) {
			return s.keys.Open(purpose, place, sealed) // nobody knows more
		}
		if plain, err = s.keys.Open(purpose, place, sealed); err == nil {
			break
		}
		if waits%100 == 0 {
			s.env.Log.Warn("this member was off while the cluster secret was replaced, and waits until another one tells it", "row", place)
		}
		select {
		case <-s.life.ctx.Done():
		case <-time.After(clockPeriod):
		}
	}
	return plain, err
}

// askPeers exchanges secrets with the members that this one is connected to. It reports whether these are all.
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
