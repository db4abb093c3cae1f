// Command lab tests clusters of real processes. It starts servers, each in its own network namespace and on its own disk, runs clients, and injects
// random faults from a seed. From the clients' observations it checks whether writes were lost or doubled, reads were stale, or watches missed events.
//
// It needs Linux, root, /dev/fuse, /dev/net/tun, and the programs ip, ss, tc and iptables-restore.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/history"
)

const (
	release = "22739537" // the commit of the last release
	// electionBaseline is the last release without early elections. -elections shows that they add
	// no elections.
	electionBaseline = "5cc28946"
)

// errFound means that a run was completed, and has found violations or missed a guarantee.
var errFound = errors.New("the run has failed")

func main() {
	exitAfterFleet()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := execute(ctx, os.Args[1:])
	stop()
	if err == nil {
		return
	}

	fmt.Fprintln(os.Stderr, "lab:", err)
	if errors.Is(err, errFound) {
		os.Exit(1)
	}
	os.Exit(2)
}

// execute executes a command line.
func execute(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	if o.list {
		for _, t := range traits() {
			fmt.Printf("%-18s %s\n", t.kind, t.what)
		}
		return nil
	}
	if err := able(); err != nil {
		return err
	}
	if o.clean {
		return clean()
	}
	if o.run != "" {
		return executeRun(ctx, o.run)
	}

	temporary := o.out == ""
	if temporary {
		o.out, err = os.MkdirTemp("", "holdfast-lab-")
	} else {
		err = os.MkdirAll(o.out, 0o755)
	}
	if err != nil {
		return err
	}

	err = o.runServers(ctx)
	switch {
	case err == nil && o.soak && o.each == 0:
		fmt.Println("the soak's samples and profiles are in", o.out)
	case err == nil && temporary && !o.keep:
		return os.RemoveAll(o.out)
	case err != nil && ctx.Err() == nil:
		fmt.Println("rerun:", rerunCommand(args, o.seed))
	}
	return err
}

// rerunCommand returns the command that repeats a command line from the root of the repository.
func rerunCommand(args []string, seed uint64) string {
	words := []string{"go -C test run ./lab"}
	for _, arg := range args {
		words = append(words, shell.Quote(arg))
	}
	if !slices.Contains(args, "-seed") {
		words = append(words, fmt.Sprint("-seed ", seed))
	}
	return strings.Join(words, " ")
}

// runServers runs each server under the same schedule, and reports the results.
func (o options) runServers(ctx context.Context) error {
	schedule, err := o.plan()
	if err != nil {
		return err
	}

	var results []result
	figures := &figureLog{out: os.Stdout}
	for _, o.server = range o.serverNames() {
		r, err := o.one(ctx, schedule)
		results = append(results, r)
		if ctx.Err() != nil {
			fmt.Println("The run was interrupted. These are the results of its completed rounds.")
			r.print(os.Stdout)
			return ctx.Err()
		}
		if err != nil {
			return fmt.Errorf("%s: %w", o.server, err)
		}
		r.print(os.Stdout)
		if o.judgesLiveness() && o.plant == "" && o.sites == 1 && !r.bad() {
			r.figures(figures)
		}
	}
	sideBySide(os.Stdout, results)
	if r := results[0]; r.Soak != nil && !r.bad() {
		r.soakFigure(figures)
	}
	if o.sites > 1 {
		siteFigures(figures, results)
	}

	if o.json != "" {
		data, err := json.MarshalIndent(results, "", "  ")
		if err == nil {
			err = os.WriteFile(o.json, append(data, '\n'), 0o644)
		}
		if err != nil {
			return err
		}
	}
	if figures.missed {
		return fmt.Errorf("%w: it has missed a guarantee", errFound)
	}
	return o.verdict(results)
}

// verdict returns nil if the results are as the options require.
func (o options) verdict(results []result) error {
	for _, r := range results {
		switch {
		case o.seeksBug() && !r.shows(o.plant):
			return fmt.Errorf("%w: it has not found the planted bug %s", errFound, o.plant)
		case o.seeksBug():
			fmt.Printf("the laboratory has found the planted bug %s\n", o.plant)
		case r.bad():
			return errFound
		}
	}
	if o.elections > 0 {
		return compareElections(os.Stdout, results[0], results[1])
	}
	return nil
}

// able returns an error that says what is missing on this host.
func able() error {
	if os.Getuid() != 0 {
		return errors.New("namespaces, packet filters and mounts need root")
	}
	for _, device := range []string{"/dev/fuse", "/dev/net/tun"} {
		if _, err := os.Stat(device); err != nil {
			return fmt.Errorf("this host has no %s", device)
		}
	}
	for _, program := range []string{"ip", "ss", "tc", "iptables-restore", "umount"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("the program %s is missing (Debian: iproute2, iptables, mount)", program)
		}
	}
	return nil
}

// faultsToInject reads or makes the schedule.
func (o options) faultsToInject() ([]fault, error) {
	if o.elections > 0 {
		return electionPlan(o.seed, o.elections), nil
	}
	if o.schedule != "" {
		f, err := os.Open(o.schedule)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		schedule, err := readSchedule(f)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", o.schedule, err)
		}
		return schedule, nil
	}

	kinds, err := o.choose()
	if err != nil {
		return nil, err
	}
	if o.each > 0 {
		return planEach(o.seed, kinds, o.each, o.lasting), nil
	}
	if o.soak {
		return planSoak(o.seed, kinds, o.length), nil
	}
	return plan(o.seed, kinds, o.length), nil
}

// plan returns the schedule, and saves it.
func (o options) plan() ([]fault, error) {
	schedule, err := o.faultsToInject()
	if err != nil {
		return nil, err
	}
	name := filepath.Join(o.out, fmt.Sprintf("seed%d.schedule", o.seed))
	f, err := os.Create(name)
	if err != nil {
		return nil, err
	}
	fmt.Printf("seed %d: %d faults, in %s\n", o.seed, len(schedule), name)
	return schedule, errors.Join(writeSchedule(f, schedule), f.Close())
}

// one runs one kind of server under the schedule.
func (o options) one(ctx context.Context, schedule []fault) (r result, err error) {
	scope := new(testkit.Scope)
	defer func() { err = errors.Join(err, scope.Close()) }()
	dir, err := filepath.Abs(filepath.Join(o.out, o.server))
	if err != nil {
		return result{}, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return result{}, err
	}
	var kind server
	var program string
	if err := scope.Try(func() { kind, program = o.build(scope, dir) }); err != nil {
		return result{}, err
	}
	slots := o.members
	if slots > 1 {
		slots++ // for the one that replaces another
	}
	network, err := newNetwork(slots)
	if err != nil {
		return result{}, err
	}
	defer func() { err = errors.Join(err, network.close()) }()
	if err := o.separateSites(network); err != nil {
		return result{}, err
	}
	c, err := newCluster(scope, dir, o.members, kind, network, o.plant)
	defer func() { err = errors.Join(err, c.close()) }()
	if err != nil {
		return result{}, err
	}
	began := time.Now()
	lab := &laboratory{o: o, c: c, schedule: schedule, result: newResult()}
	lab.result.Server, lab.result.Program, lab.result.Members, lab.result.Clients, lab.result.Seed = o.server, program, o.members, o.clients, o.seed
	rounds, endRounds := context.WithCancelCause(ctx)
	defer endRounds(nil)
	c.fell = func(m *member, exit error, excused bool) {
		lab.fell(m, exit, excused)
		if !excused && o.plant == string(faultinject.SkipSync) {
			endRounds(errFound) // the round would only wait for a member that cannot start
		}
	}
	lab.say("%s: %d members in %s", program, o.members, dir)
	if err := kind.found(ctx, c); err != nil {
		return lab.result, err
	}
	if err := scope.Try(c.hosts.Settle); err != nil {
		return lab.result, err
	}
	view, err := c.all()[0].View()
	if err != nil {
		return lab.result, err
	}
	lab.say("the cluster has settled at feature level %d after %.1f s", view.Level, time.Since(began).Seconds())
	if o.sites > 1 {
		if err := lab.measureLatency(ctx); err != nil {
			return lab.result, fmt.Errorf("measuring the latency: %w", err)
		}
	}
	running, rest := context.WithCancel(ctx)
	var tended sync.WaitGroup
	defer tended.Wait()
	defer rest()
	acks := make(chan ack, 4096)
	lab.l = &load{c: c, tape: &tape{base: began, acks: acks, rec: &history.Recorder{}}, pause: o.pause, seed: o.seed, conns: map[[2]int]*clientv3.Client{}}
	defer lab.l.close()
	lab.rec = &recoveries{l: lab.l, acks: acks, say: lab.say}
	lab.faults = &injector{lab: lab, c: c, l: lab.l, rec: lab.rec, say: lab.say, boxed: lab.result.Faults, claimed: map[*member]bool{}}
	lab.watchers = lab.l.watchers()
	tended.Go(func() { c.supervise(running) })
	tended.Go(func() { lab.rec.listen(running) })
	if o.fleet > 0 {
		if err := lab.startFleet(ctx); err != nil {
			return lab.result, fmt.Errorf("starting the fleet: %w", err)
		}
		lab.result.Fleet = &fleetResult{Clients: o.fleet, Connections: min(o.fleet, o.fleetConnections), Counts: map[string]int{}}
	}
	if o.soak {
		if err := lab.startSoak(running, &tended); err != nil {
			return lab.result, fmt.Errorf("starting the soak: %w", err)
		}
	}
	err = lab.run(rounds)
	if errors.Is(context.Cause(rounds), errFound) {
		err = nil
	}
	if lab.fleet != nil {
		lab.result.Fleet.CPUSeconds = lab.stopFleet().Seconds()
		if err == nil && o.judgesLiveness() {
			lab.checkCounts(ctx)
		}
	}
	if lab.soak != nil && err == nil {
		err = lab.soak.finish(ctx)
	}
	lab.result.Seconds = time.Since(began).Seconds()
	lab.result.Replaced = int(lab.faults.replaced.Load())
	lab.result.Resets = int(lab.faults.resets.Load())
	lab.result.Killed, lab.result.Frozen, lab.result.Isolated = lab.rec.result(killed), lab.rec.result(frozen), lab.rec.result(isolated)
	lab.result.PowerCuts, lab.result.LostFiles, lab.result.LostNames = lab.faults.cuts, lab.faults.loss.Files, lab.faults.loss.Names
	if lab.result.revokedNothing() {
		lab.result.Undecided = append(lab.result.Undecided, "no certificate could be revoked")
	}
	if o.each > 0 {
		lab.result.Undecided = append(lab.result.Undecided, lab.omissions()...)
	}
	return lab.result, err
}

// omissions returns what a run with -each should have done or measured, and has not.
func (lab *laboratory) omissions() (omitted []string) {
	r := &lab.result
	recoveries := map[string]outages{"kill-leader": r.Killed, "pause-leader": r.Frozen, "cut-leader": r.Isolated, "site-leader": r.Isolated}
	for _, f := range lab.schedule {
		if r.Faults[f.Kind] == 0 {
			omitted = append(omitted, "the fault "+f.Kind+" did not take place")
		}
		// With a fleet, the cluster settles before each fault, so nothing excuses a missing figure.
		took, timed := recoveries[f.Kind]
		if timed && len(took) == 0 && f.For >= shortestFreeze && lab.judgesElections() && lab.o.members > 1 {
			omitted = append(omitted, "the recovery from "+f.Kind+" was not measured")
		}
	}
	slices.Sort(omitted)
	return slices.Compact(omitted)
}

// fell notes that a member ended by itself.
func (lab *laboratory) fell(m *member, exit error, excused bool) {
	lab.mu.Lock()
	defer lab.mu.Unlock()
	if excused {
		lab.result.Excused++
		lab.terms.causes = append(lab.terms.causes, "exit")
		lab.say("%s ended by itself, as it may: %v", m.Name, exit)
		return
	}
	words := fmt.Sprintf("%s ended by itself: %v\n%s", m.Name, exit, tail(m.log))
	if slices.Contains(lab.result.Fell, words) {
		return
	}
	lab.result.Fell = append(lab.result.Fell, words)
	lab.say("%s", words)
}

// say prints a line with the time.
func (lab *laboratory) say(format string, args ...any) {
	fmt.Printf("%s  %s\n", time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// build returns the selected server and its description. The members' files will be in dir.
func (o options) build(t testkit.TB, dir string) (server, string) {
	if o.server == "image" {
		return native{binary: imageProgram(t, dir), soak: o.soak}, "holdfast server from the image"
	}
	if o.server == "etcd" {
		binary := clustertest.EtcdProgram(t, "etcd")
		version, err := testkit.Output(exec.Command(binary, "--version"))
		testkit.Check(t, err)
		return &foreign{binary}, strings.SplitN(version, "\n", 2)[0]
	}
	if o.server == "release" {
		commit := release
		if o.elections > 0 {
			commit = electionBaseline
		}
		return native{binary: clustertest.Release(t, commit)}, "holdfast server " + commit
	}
	if o.server != "holdfast" && o.server != "holdfast-etcd" && o.server != "mixed" {
		t.Fatalf("-server %s: holdfast, holdfast-etcd, etcd, release, mixed or image", o.server)
	}
	if o.binary == "" {
		o.binary = clustertest.LabBinary(t)
	}
	binary, err := filepath.Abs(o.binary)
	testkit.Check(t, err)
	switch o.server {
	case "holdfast":
		return native{binary: binary, soak: o.soak}, "holdfast server"
	case "mixed":
		return native{binary: binary, released: clustertest.Release(t, release)}, "holdfast server, mixed with " + release
	}
	return &foreign{binary}, "holdfast etcd"
}
