package node

import (
	"context"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/server/member"
)

// serverParts lists the parts of `holdfast server`.
func (n *Node) serverParts() []part {
	return []part{
		n.readEncryption, // first, so that an invalid file leaves no new directory behind
		n.openDataDir,
		n.openServerLog, // the first start bootstraps or joins a cluster here
		n.openCertificates,
		n.openTracer,
		n.openCore,
		n.openAuthority, // before peers are contacted, because it recognizes their expired certificates
		n.recovery.Run,
		n.followList,
		n.listed.CheckOriginal,
		n.addresses.CheckOldAddresses,
		n.bindServerPeers,
		n.openReplica,
		n.shareSecrets,
		n.bindServerClients,
		n.bindAdminSocket,
		n.logInsecureSettings,
	}
}

// etcdParts lists the parts of `holdfast etcd`.
func (n *Node) etcdParts() []part {
	return []part{
		n.readEncryption,
		n.openDataDir,
		n.openCertificateFiles,
		n.openEtcdLog, // the first start bootstraps, joins or imports a cluster here
		n.openTracer,
		n.openCore,
		n.openEtcdServices,
		n.recovery.Run,
		n.addresses.CheckOldAddresses,
		n.bindEtcdPeers,
		n.openReplica,
		n.bindEtcdClients,
		n.bindSealSocket,
		n.logInsecureSettings,
	}
}

// consulParts lists the parts of the member in a Consul server.
func (n *Node) consulParts() []part {
	return []part{
		n.openConsulLog,
		n.openCore,
		n.recovery.Run,
		n.refuseRemoved,
		n.openConsulServices,
		n.openReplica,
	}
}

// A part opens one component of a member, and may use the components before it. It passes what it
// has opened to onClose, and its tasks to background.
type part func(context.Context) error

func openParts(ctx context.Context, parts []part) error {
	for _, open := range parts {
		if err := open(ctx); err != nil {
			return err
		}
	}
	return nil
}

// onStart calls start once all parts are open.
func (n *Node) onStart(start func()) { n.starters = append(n.starters, start) }

// background runs each task in its own goroutine once all parts are open. A task must return when
// the member's context is canceled.
func (n *Node) background(tasks ...func()) {
	for _, task := range tasks {
		n.onStart(func() { n.Life.Work.Go(task) })
	}
}

// everySecond runs task periodically in the background.
func (n *Node) everySecond(task func(context.Context)) {
	n.background(func() { n.Life.Every(member.SlowPeriod, task) })
}

// onClose calls f when the member stops or fails to start.
func (n *Node) onClose(f func() error) { n.closers = append(n.closers, f) }

// closeParts closes all open components in reverse order. The replica must already have stopped.
func (n *Node) closeParts() (err error) {
	n.Life.Work.Wait() // cannot hang: their context is canceled, and they depend on nothing closed below
	if n.Core != nil {
		n.Core.Close() // fails the requests for which the servers would otherwise wait
	}
	for _, f := range slices.Backward(n.closers) {
		err = errors.Join(err, f())
	}
	return err
}
