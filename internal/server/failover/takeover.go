package failover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/memberkeys"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Actions of the first event in the audit log of a former standby.
const (
	actionTakeOver = "take over"
	actionSalvage  = "salvage"
)

var (
	errDiskFull  = fault.New(fault.Exhausted, "the disk of the data directory is nearly full")
	errOverQuota = fault.New(fault.Exhausted, "the data exceeds the member's quota")
)

// CheckStart returns an error if the standby, once promoted to a member, would fail to start or
// would reject writes. CheckStart has no side effects.
func (s *Standby) CheckStart(ctx context.Context) error {
	if err := s.checkPorts(ctx); err != nil {
		return member.Advise(err)
	}
	if err := s.checkSite(); err != nil {
		return err
	}
	if b := admintypes.RestartBlocker(s.Keys().State()); b != nil { // the member opens the keyring again
		return fault.New(fault.Conflict, b.What).WithHint("%s", b.Remedy)
	}
	if _, err := memberkeys.OpenEncryption(s.Config.Seal, s.Env.Log); err != nil {
		return err
	}
	targets, err := s.Config.Audit.Targets()
	if err != nil {
		return err
	}
	for _, t := range targets {
		for _, name := range []string{t.CAFile, t.CertFile, t.KeyFile, t.TokenFile} {
			if _, err := os.Stat(name); name != "" && err != nil {
				return fmt.Errorf("--audit-to: %w", err)
			}
		}
	}
	if free, err := s.Free(); err == nil && free < member.ReserveOf(s.Config) {
		return errDiskFull.WithHint("%d bytes are free, but a member needs %d to accept writes: free up disk space", free, member.ReserveOf(s.Config))
	}
	if quota := (core.Limits{QuotaBytes: int64(s.Config.Limits.QuotaBytes)}).Quota(); quota >= 0 && s.size() >= quota {
		return errOverQuota.WithHint("the copy uses %d bytes: raise limits.quota-bytes in the standby's configuration", s.size())
	}
	if _, err := s.serverIdentity(nil); err != nil && !errors.Is(err, ErrNoCopy) {
		return fmt.Errorf("cannot issue the member's certificate: %w", err)
	}
	return nil
}

// checkSite verifies that the configuration agrees with the datacenter and the domain of the copy.
func (s *Standby) checkSite() error {
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	if s.machine == nil {
		return nil
	}
	return s.CheckSite(s.machine)
}

// size returns the number of bytes in the copy that count against the quota.
func (s *Standby) size() int64 {
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	if s.machine == nil {
		return 0
	}
	return s.machine.Space(mvcc.SpaceEtcd).Bytes()
}

// checkPorts verifies that all of the member's ports can be opened.
func (s *Standby) checkPorts(ctx context.Context) error {
	s.portsMu.Lock()
	defer s.portsMu.Unlock()
	c := *s.Config
	if s.servesMetrics {
		c.Listen.Metrics = nil
	}
	c.Listen.HTTP = slices.Concat(c.Listen.HTTP, c.Listen.Consul)
	for _, urls := range c.Listen.CFSSL {
		c.Listen.HTTP = append(c.Listen.HTTP, urls...)
	}
	if err := member.TryPorts(ctx, &c); err != nil {
		return err
	}
	var sockets net.ListenConfig
	for _, address := range []string{c.Listen.DNS, c.Listen.Gossip} {
		if address == "" {
			continue
		}
		tcp, err := sockets.Listen(ctx, "tcp", address)
		if err != nil {
			return err
		}
		udp, err := sockets.ListenPacket(ctx, "udp", address)
		if err == nil {
			err = udp.Close()
		}
		if err := errors.Join(err, tcp.Close()); err != nil {
			return err
		}
	}
	return nil
}

// Salvage converts the standby into the only member of a separate, read-only cluster. Salvage does
// not affect the followed cluster.
func (s *Standby) Salvage() (*rebuild.Restored, error) {
	return s.convert(Salvage, rebuild.Conversion{ReadOnlyFor: successorName(s.following.From.Endpoints[0], s.following.Info.Cluster)}, nil, nil)
}

// ErrNoCopy means that a standby has not received a full state yet.
var ErrNoCopy = fault.New(fault.Conflict, "the standby has not received a full copy of the cluster's state yet")

// TakeOver converts the standby into the first member of a new cluster, which `holdfast server` can
// then start. If TakeOver is interrupted, the caller must open the directory and call it again.
//
// The previous cluster, former, is remembered until it is known to be read-only. A nil former means
// that the previous cluster is already read-only and that the standby has all its writes, so
// revisions continue without a gap. If code is the cluster's backup recovery code, the new member
// also gets the cluster's root key.
func (s *Standby) TakeOver(former *RemoteCluster, code *seal.Secret) (*rebuild.Restored, error) {
	if former == nil {
		return s.convert(Promote, rebuild.Conversion{Successor: true, Complete: true}, nil, code)
	}
	return s.convert(PromoteLost, rebuild.Conversion{Successor: true}, former, code)
}

func (s *Standby) convert(e Event, how rebuild.Conversion, former *RemoteCluster, code *seal.Secret) (*rebuild.Restored, error) {
	if s.machine == nil {
		return nil, ErrNoCopy
	}
	r := &rebuild.Restored{Cluster: s.ClusterID(), Member: s.MemberID(), Loaded: &restore.Loaded{Info: s.following.Info, Secrets: s.following.Secrets, Revision: s.Revision()}}
	var err error
	if r.Decrypt, err = s.rootOpener(code); err != nil {
		return nil, err
	}
	if r.Encryption, err = s.machine.EncryptionInForce(); err != nil {
		return nil, err
	}
	s.Config.Mode = config.Mode(s.following.Info.Mode)
	phase, machine := s.Phase(), s.machine
	s.machineMu.Lock()
	s.machine = nil
	s.machineMu.Unlock()
	if err := machine.Close(); err != nil {
		return nil, err
	}
	return r, phase.Apply(e, Steps{
		NameFailover: func() error {
			id, err := s.Env.RandomID()
			former.Failover = admintypes.HexID(id)
			return err
		},
		StoreLineage: func() error {
			l := newLineage(s.following.Info.Cluster, s.From(), s.noted().Replace)
			if former != nil {
				l.Failover = former.Failover
			}
			return s.Data.StoreJSON(layout.Lineage, l)
		},
		StoreFormer: func() error {
			how.Gap = true
			return s.Data.StoreJSON(layout.Former, former)
		},
		MarkAbandoned: func() error { return s.Data.StoreJSON(layout.Abandoned, how.ReadOnlyFor) },
		RemoveFormer:  func() error { return s.Data.Remove(layout.Former) },
		ConvertState: func() error {
			f := &bootstrap.Member{Cluster: r.Cluster, Member: r.Member}
			return errors.Join(s.ConvertState(s.engine, f, r, how), s.engine.Flush())
		},
		RecordOrigin:    func() error { return s.recordOrigin(r, how) },
		RemoveFollowing: func() error { return s.Data.Remove(layout.Following) },
		RemoveNotes:     func() error { return s.Data.Remove(layout.Notes) },
	})
}

func (s *Standby) recordOrigin(r *rebuild.Restored, how rebuild.Conversion) error {
	if s.Info.Token = r.Info.Token; s.Data.HasAuditRecord() {
		return nil
	}
	origin := audit.Event{Action: actionTakeOver, Subject: fmt.Sprintf("cluster %s at revision %d", admintypes.HexID(r.Info.Cluster), r.Revision)}
	if !how.Successor {
		origin.Action = actionSalvage
	}
	return errors.Join(s.KeepInfo(), s.RecordOrigin(origin))
}

// CheckCode returns an error if TakeOver would reject the recovery code.
func (s *Standby) CheckCode(code *seal.Secret) error {
	_, err := s.rootOpener(code)
	return err
}

// rootOpener returns a function that decrypts the cluster's root key with the recovery code.
func (s *Standby) rootOpener(code *seal.Secret) (func([]byte) ([]byte, error), error) {
	if code == nil {
		return func([]byte) ([]byte, error) { return nil, backupfile.ErrWrongCode }, nil
	}
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	if s.machine == nil {
		return nil, ErrNoCopy
	}
	row, err := caspace.ValuesOf(s.machine)([]byte(caspace.RecoveryRow))
	if err != nil {
		return nil, err
	}
	if row == nil {
		return nil, errNoCode
	}
	return backup.RootOpener(row, *code)
}

var errNoCode = fault.New(fault.NotFound, "the cluster has no backup recovery code").WithHint("fail over without a recovery code")
