package adminapi

import (
	"context"
	"log/slog"
	"net"
	"net/http"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/store/state"
)

func serveBackups(m *mux) {
	serve(m, api.TakeBackup, func(c *call, q api.BackupQuery) (api.Raw, error) {
		out := c.stream()
		info, err := c.Backups.Write(c.ctx, c.who, backup.Request{Recipients: q.Recipients, Local: q.Local == "true"}, out)
		if err == nil {
			c.Log.Info("wrote a backup", "remote-addr", c.r.RemoteAddr, "revision", info.Revision, "bytes", out.written)
		}
		return nil, c.abortIfStarted(out, err, slog.LevelWarn, "failed to send a backup; the client's copy is incomplete")
	})
	serve(m, api.BackupStatus, func(c *call, _ api.None) (backuptypes.Status, error) {
		return deref(c.Backups.Status(c.ctx, c.who))
	})
	serve(m, api.CheckBackups, func(c *call, _ api.None) (backuptypes.Checked, error) {
		return deref(c.Backups.Check(c.ctx, c.who))
	})
	serve(m, api.ListBackups, func(c *call, q backuptypes.ListQuery) (backuptypes.Listing, error) {
		return deref(c.Backups.List(c.ctx, c.who, q))
	})
	serve(m, api.SetSchedule, func(c *call, b backuptypes.ScheduleRequest) (backuptypes.Status, error) {
		b.OverSocket = overSocket(c.ctx)
		return deref(c.Backups.SetSchedule(c.ctx, c.who, b))
	})
	serve(m, api.ChangeSchedule, func(c *call, b backuptypes.ScheduleChange) (backuptypes.ScheduleResult, error) {
		b.OverSocket = overSocket(c.ctx)
		return deref(c.Backups.ChangeSchedule(c.ctx, c.who, b))
	})
	serve(m, api.ShowBackupCode, func(c *call, _ api.None) (backuptypes.RecoveryStatus, error) {
		return c.Backups.Recovery(c.ctx, c.who)
	})
	serve(m, api.SetPendingBackupCode, func(c *call, b backuptypes.PendingCode) (api.Empty, error) {
		return api.Empty{}, c.Backups.SetPendingCode(c.ctx, c.who, b.ID)
	})
	serve(m, api.SealedRootKey, func(c *call, _ api.None) (backuptypes.SealedRootKey, error) {
		return c.Backups.SealedRootKey(c.ctx, c.who)
	})
	serve(m, api.BackupCode.Create, func(c *call, _ api.None) (admintypes.RecoveryAnswer, error) {
		code, err := c.Backups.CreateRecovery(c.ctx, c.who)
		return admintypes.RecoveryAnswer{Code: code}, err
	})
	serve(m, api.BackupKeys.Create, func(c *call, _ api.None) (admintypes.RecoveryAnswer, error) {
		code, err := c.Backups.Rotate(c.ctx, c.who)
		return admintypes.RecoveryAnswer{Code: code}, err
	})
	for _, routes := range []api.CodeRoutes{api.BackupCode, api.BackupKeys} {
		serveCodeSteps(m, routes, func(c *call, b admintypes.CodeStep) codeKeeper {
			return backup.CodeChange{Service: c.Backups, Rotate: routes == api.BackupKeys, Unconfirmed: b.Unconfirmed}
		})
	}
}

func serveStandbys(m *mux) {
	serve(m, api.Follow, func(c *call, q api.FollowQuery) (api.Raw, error) {
		out := c.stream()
		err := c.Backups.Follow(c.ctx, c.who, backup.FollowRequest{
			Standby: q.Standby, Recipient: q.Recipient, Public: q.Public, Cluster: q.Cluster,
			After: state.Position{Index: q.After, Term: q.Term, Digest: q.Digest, Origin: q.Origin},
		}, out, out.control.Flush)
		return nil, c.abortIfStarted(out, err, slog.LevelInfo, "replication stream to a standby was interrupted; the standby must reconnect")
	})
	serve(m, api.ForgetStandby, func(c *call, b admintypes.ForgetRequest) (api.Empty, error) {
		if b.Standby != backup.FormerName {
			return api.Empty{}, c.Backups.ForgetStandby(c.ctx, c.who, b.Standby)
		}
		if err := c.Authority.Administer(c.who, c.action, "forget the former cluster", ""); err != nil {
			return api.Empty{}, err
		}
		return api.Empty{}, c.ForgetFormer(c.ctx)
	})
}

// overSocket reports whether a request arrived over a Unix socket.
func overSocket(ctx context.Context) bool {
	at, ok := ctx.Value(http.LocalAddrContextKey).(net.Addr)
	return ok && at.Network() == "unix"
}
