package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/history"
)

// aftermath is how long a fault can still cause an election after its end. It is the longest
// election timeout, and the longest delay of a sync.
const aftermath = 2 * time.Second

// fleetProcess is the laboratory's end of the fleet.
type fleetProcess struct {
	*testkit.Process
	orders, reports *os.File
	decoder         *json.Decoder
}

// startFleet writes the fleet's prefixes, and starts its process. The first round has yet to begin, so
// no history has to explain these writes.
func (lab *laboratory) startFleet(ctx context.Context) (err error) {
	config := fleetConfig{Clients: lab.o.fleet, Connections: lab.o.fleetConnections, Sources: lab.c.net.fleetAddresses()}
	for slot := range lab.c.net.slots {
		config.Members = append(config.Members, lab.c.net.address(slot))
	}
	if config.Identity, err = lab.c.kind.issue(ctx, lab.c, "fleet"); err != nil {
		return err
	}
	conn, err := lab.c.client(lab.c.all()[0].slot)
	if err != nil {
		return err
	}
	var puts []clientv3.Op
	for n := range fleetKeys {
		puts = append(puts, clientv3.OpPut(fleetKey(n), lab.l.unique()))
	}
	for n := range bulkKeys {
		puts = append(puts, clientv3.OpPut(bulkKey(n), strings.Repeat("b", bulkValueBytes)))
	}
	for batch := range slices.Chunk(puts, 100) {
		if err := testkit.PollSlowly(ctx, recoverWithin, func() error {
			call, done := context.WithTimeout(ctx, opTimeout)
			defer done()
			_, err := conn.Txn(call).Then(batch...).Commit()
			return err
		}); err != nil {
			return err
		}
	}
	return lab.c.scope.Try(func() { lab.fleet = spawnFleet(lab.c.scope, config) })
}

func spawnFleet(t testkit.TB, config fleetConfig) *fleetProcess {
	self, err := os.Executable()
	testkit.Check(t, err)
	text, err := json.Marshal(config)
	testkit.Check(t, err)
	stdin, orders, err := os.Pipe()
	testkit.Check(t, err)
	defer stdin.Close()
	t.Cleanup(func() { orders.Close() })
	reports, stdout, err := os.Pipe()
	testkit.Check(t, err)
	defer stdout.Close()
	t.Cleanup(func() { reports.Close() })
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), fleetVariable+"="+string(text), "GOMAXPROCS=1", "GOGC=300")
	cmd.Stdin, cmd.Stdout = stdin, stdout
	return &fleetProcess{testkit.Spawn(t, cmd), orders, reports, json.NewDecoder(reports)}
}

// stopFleet ends the fleet's process, and returns the CPU time that it has used.
func (lab *laboratory) stopFleet() time.Duration {
	lab.fleet.Kill()
	if state := lab.fleet.Cmd.ProcessState; state != nil {
		return state.UserTime() + state.SystemTime()
	}
	return 0
}

// orderFleet sends an order, and adds the report to the result.
func (lab *laboratory) orderFleet(order fleetOrder) (report fleetReport, err error) {
	p := lab.fleet
	if err = errors.Join(p.reports.SetReadDeadline(time.Now().Add(recoverWithin)), json.NewEncoder(p.orders).Encode(order)); err == nil {
		err = p.decoder.Decode(&report)
	}
	if err != nil {
		return report, fmt.Errorf("the fleet's process does not respond: %w\n%s", err, p.Log.Tail())
	}
	for _, words := range report.Violations {
		lab.wrong("watch", "the fleet's "+words)
	}
	for what, n := range report.Counts {
		lab.result.Fleet.Counts[what] += n
	}
	return report, nil
}

// changePrefix tries once to write one of the fleet's keys and to delete another.
func (lab *laboratory) changePrefix(ctx context.Context) error {
	c, members := lab.l.client(), lab.c.all()
	m := members[c.rng.IntN(len(members))]
	conn, err := lab.l.connection(m.slot, c.id)
	if err != nil {
		return err
	}
	keys, value := c.rng.Perm(fleetKeys-1), lab.l.unique()
	ops := []clientv3.Op{clientv3.OpPut(fleetKey(serialKey), value), clientv3.OpPut(fleetKey(1+keys[0]), value)}
	if keys[1] < fleetKeys/4 { // the other keys remain, so that the prefix stays large
		ops = append(ops, clientv3.OpDelete(fleetKey(1+keys[1])))
	}
	if _, outcome := c.commitBallast(ctx, m.slot, conn, opTimeout, ops); outcome != history.Answered {
		return fmt.Errorf("a write to the fleet's prefix through %s fails: %s", m.Name, c.why)
	}
	return nil
}

// changeRarely changes the fleet's prefix about once a minute.
func (lab *laboratory) changeRarely(ctx context.Context, work *sync.WaitGroup) {
	work.Go(func() {
		for {
			if wait(ctx, rand.N(2*time.Minute)); ctx.Err() != nil {
				return
			}
			_ = lab.changePrefix(ctx) // faults make it fail
		}
	})
}

// reconnectFleet makes all clients drop their connections. Sometimes it also changes the prefix, so
// that the event meets watches in every stage of resuming.
func (lab *laboratory) reconnectFleet(ctx context.Context) error {
	if _, err := lab.orderFleet(fleetOrder{Reconnect: true}); err != nil {
		return err
	}
	lab.result.Fleet.Reconnects++
	if lab.result.Fleet.Reconnects%16 == 0 {
		wait(ctx, retryJitter/2)
		_ = lab.changePrefix(ctx) // the cluster may still be recovering
	}
	return nil
}

// awaitFleet waits until every client has a watch that has caught up, and the contents of the prefix.
func (lab *laboratory) awaitFleet(ctx context.Context) error {
	return testkit.PollSlowly(ctx, recoverWithin, func() error {
		report, err := lab.orderFleet(fleetOrder{})
		if err != nil {
			return testkit.Permanent(err)
		}
		conn, err := lab.c.client(lab.c.all()[0].slot)
		if err != nil {
			return err
		}
		call, done := context.WithTimeout(ctx, opTimeout)
		defer done()
		list, err := conn.Get(call, fleetPrefix, clientv3.WithPrefix())
		if err != nil {
			return fmt.Errorf("listing the fleet's prefix: %w", err)
		}
		var want cache
		if err := want.load(list.Header.Revision, list.Kvs); err != nil {
			return testkit.Permanent(err)
		}
		if n := report.Current[want.Digest]; n != lab.o.fleet {
			return fmt.Errorf("%d clients of the fleet have caught up with change %d, want %d", n, want.Serial, lab.o.fleet)
		}
		return nil
	})
}

// afterFault reconnects the fleet, and lets the pause until the next fault pass. If the pause is
// short, the fleet meets a cluster that is still recovering. Otherwise it waits for the end of the
// fault's effects, so that the fault cannot excuse what the fleet does to the cluster.
func (lab *laboratory) afterFault(ctx context.Context, pause time.Duration) (err error) {
	next := time.Now().Add(pause)
	switch {
	case lab.fleet == nil:
	case pause < aftermath || !lab.judgesElections():
		err = lab.reconnectFleet(ctx)
	default:
		err = lab.reconnectWithoutFault(ctx)
	}
	wait(ctx, time.Until(next))
	return err
}

func (lab *laboratory) reconnectWithoutFault(ctx context.Context) error {
	wait(ctx, aftermath/2)
	if _, err := lab.c.term(ctx); err != nil {
		return err
	}
	lab.faults.interference.drained()
	wait(ctx, aftermath/2) // the holders renew their leases meanwhile
	if err := lab.attributeElections(ctx); err != nil {
		return err
	}
	began := time.Now()
	if err := lab.reconnectFleet(ctx); err != nil {
		return err
	}
	if err := lab.awaitFleet(ctx); err != nil {
		return err
	}
	took := time.Since(began).Seconds()
	lab.say("the fleet reconnected and caught up in %.1f s", took)
	lab.result.Fleet.CatchUps = append(lab.result.Fleet.CatchUps, took)
	slices.Sort(lab.result.Fleet.CatchUps)
	return lab.attributeElections(ctx)
}

// convergeFleet ends a round with a change that must reach every client, and with an answer for
// every impatient caller.
func (lab *laboratory) convergeFleet(ctx context.Context) error {
	if lab.fleet == nil {
		return nil
	}
	if err := testkit.PollSlowly(ctx, recoverWithin, func() error { return lab.changePrefix(ctx) }); err != nil {
		return err
	}
	if err := lab.awaitFleet(ctx); err != nil {
		return err
	}
	if err := lab.awaitImpatient(ctx); err != nil {
		return err
	}
	lab.tally("converged clients of the fleet", lab.o.fleet)
	return lab.attributeElections(ctx)
}
