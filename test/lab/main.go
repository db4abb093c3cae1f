// Command lab tests clusters of real processes. It starts servers, each in its own network namespace and on its own disk, runs clients, and injects
// random faults from a seed. From the clients' observations it checks whether writes were lost or doubled, reads were stale, or watches missed events.
//
// It needs Linux, root, /dev/fuse, /dev/net/tun, and the programs ip, ss, tc and iptables-restore.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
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

// options are what the command line says.
type options struct {
	server, servers, binary, out, json, schedule, faults, plant string
	members, sites, clients, elections                          int
	length, round, pause, roundTrip                             time.Duration
	seed                                                        uint64
	keep, clean, list, each                                     bool
	fleet, fleetConnections                                     int
	deleteKeys, snapshotMB                                      int
}

func main() {
	exitAfterFleet()
	var o options
	flag.StringVar(&o.servers, "server", "holdfast", "what to run, one after the other under the same schedule: holdfast (`holdfast server`), holdfast-etcd (`holdfast etcd` with TLS), etcd (the real one), release (`holdfast server` of the last release), mixed (members of both versions)")
	flag.StringVar(&o.binary, "binary", "", "the holdfast binary (default: a laboratory build of this checkout)")
	flag.IntVar(&o.members, "members", 3, "members: 1, 3, 5 or 7")
	flag.IntVar(&o.sites, "sites", 1, "sites over which the members are spread: 1, or from 3 to the number of members")
	flag.DurationVar(&o.roundTrip, "round-trip", 80*time.Millisecond, "round-trip time between sites")
	flag.IntVar(&o.clients, "clients", 12, "clients, beside watchers and what asks Consul's API")
	flag.IntVar(&o.fleet, "fleet", 2000, "clients that list and watch one prefix, and reconnect after every fault; the default is 0 with -elections, a release or etcd")
	flag.IntVar(&o.fleetConnections, "fleet-connections", 500, "most connections that the clients of the fleet share")
	flag.IntVar(&o.elections, "elections", 0, "compare the elections of preview 3 and this checkout in so many cycles of link faults; replaces -server, -for, -faults and -schedule")
	flag.DurationVar(&o.pause, "pause", 15*time.Millisecond, "pause of a client between two requests")
	flag.DurationVar(&o.length, "for", 10*time.Minute, "how long")
	flag.DurationVar(&o.round, "round", 2*time.Minute, "after how long the cluster is let come to rest, and what was seen is judged")
	flag.Uint64Var(&o.seed, "seed", 0, "seed of the schedule (default: the time)")
	flag.StringVar(&o.faults, "faults", "", "kinds of faults, comma-separated, by name or its beginning; -NAME leaves out (default: all)")
	flag.BoolVar(&o.each, "each", false, "inject each selected kind of fault once, in random order, however long that takes; replaces -for")
	flag.IntVar(&o.deleteKeys, "delete-keys", 400_000, "keys that the fault large-delete deletes with one request")
	flag.IntVar(&o.snapshotMB, "snapshot-mb", 160, "megabytes that the fault large-snapshot adds to the state")
	flag.StringVar(&o.schedule, "schedule", "", "file with the faults to do, a line each, as a run writes them; wins over -seed and -faults")
	flag.StringVar(&o.plant, "plant", "", "a bug that the laboratory build is to have (see internal/base/faultinject): the laboratory has to find it")
	flag.StringVar(&o.out, "out", "", "directory for logs, schedules, histories (default: a new one)")
	flag.StringVar(&o.json, "json", "", "file for the figures as JSON")
	flag.BoolVar(&o.keep, "keep", false, "keep every history, also good ones")
	flag.BoolVar(&o.clean, "clean", false, "remove namespaces, interfaces and mounts of laboratories that were killed, and end")
	flag.BoolVar(&o.list, "list", false, "list the kinds of faults, and end")
	flag.Parse()
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "fleet" })
	if !given && !o.hasFleetByDefault() {
		o.fleet = 0
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	code := 0
	switch err := top(ctx, o); {
	case errors.Is(err, errFound):
		code = 1
	case err != nil:
		fmt.Fprintln(os.Stderr, "lab:", err)
		code = 2
	}
	os.Exit(code)
}

// hasFleetByDefault reports whether all servers of the run promise to withstand a fleet.
func (o options) hasFleetByDefault() bool {
	return o.elections == 0 && !slices.ContainsFunc(strings.Split(o.servers, ","), func(name string) bool {
		return !options{server: strings.TrimSpace(name)}.judgesLiveness()
	})
}

// errFound means that a run was completed and has found violations.
var errFound = errors.New("something is wrong")

func top(ctx context.Context, o options) error {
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
	if !slices.Contains([]int{1, 3, 5, 7}, o.members) {
		return fmt.Errorf("-members %d: 1, 3, 5 or 7", o.members)
	}
	if o.sites != 1 && (o.sites < 3 || o.sites > o.members || o.roundTrip <= 0) {
		return errors.New("-sites must be 1, or from 3 to the number of members, with a positive -round-trip")
	}
	if o.elections != 0 {
		if o.elections < 0 || o.members == 1 {
			return errors.New("-elections needs a positive number of cycles, and at least 3 members")
		}
		o.servers, o.length = "release,holdfast", time.Duration(o.elections)*time.Hour // the schedule ends the run
	}
	if o.members == 1 && strings.Contains(o.servers, "mixed") {
		return errors.New("-server mixed needs at least 3 members")
	}
	if o.deleteKeys < 1 || o.snapshotMB < 1 {
		return errors.New("-delete-keys and -snapshot-mb must be positive")
	}
	if o.fleet < 0 || o.fleetConnections < 1 {
		return errors.New("-fleet must not be negative, and -fleet-connections must be positive")
	}
	if o.fleet > 0 && o.elections > 0 {
		return errors.New("-elections runs without a fleet; omit -fleet")
	}
	if o.each {
		o.length = 24 * time.Hour // the schedule ends the run
	}
	if o.seed == 0 {
		o.seed = uint64(time.Now().UnixNano())
	}
	var err error
	if o.out == "" {
		o.out, err = os.MkdirTemp("", "holdfast-lab-")
	} else {
		err = os.MkdirAll(o.out, 0o755)
	}
	if err != nil {
		return err
	}
	schedule, err := o.plan()
	if err != nil {
		return err
	}
	var results []result
	for name := range strings.SplitSeq(o.servers, ",") {
		o.server = strings.TrimSpace(name)
		r, err := o.one(ctx, schedule)
		results = append(results, r)
		if ctx.Err() != nil {
			fmt.Println("broken off; what stands below is of the rounds before")
		} else if err != nil {
			return fmt.Errorf("%s: %w", o.server, err)
		}
		r.print(os.Stdout)
		if ctx.Err() != nil {
			break
		}
		if o.server == "holdfast" && o.plant == "" && o.sites == 1 && !r.bad() {
			r.figures(new(testkit.Scope))
		}
	}
	sideBySide(os.Stdout, results)
	if o.sites > 1 && ctx.Err() == nil {
		siteFigures(new(testkit.Scope), results)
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
	for _, r := range results {
		if r.bad() {
			return errFound
		}
	}
	if o.elections > 0 && ctx.Err() == nil {
		return compareElections(os.Stdout, results[0], results[1])
	}
	return ctx.Err()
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

// plan reads or makes the schedule, and writes down what will be done.
func (o options) plan() ([]fault, error) {
	var schedule []fault
	if o.elections > 0 {
		schedule = electionPlan(o.seed, o.elections)
	} else if o.schedule != "" {
		f, err := os.Open(o.schedule)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		if schedule, err = readSchedule(f); err != nil {
			return nil, fmt.Errorf("%s: %w", o.schedule, err)
		}
	} else {
		kinds, err := choose(o.faults, o.members, o.sites, !strings.Contains(","+o.servers, ",etcd"))
		if err != nil {
			return nil, err
		}
		if o.each {
			schedule = planEach(o.seed, kinds)
		} else {
			schedule = plan(o.seed, kinds, o.length)
		}
	}
	name := filepath.Join(o.out, fmt.Sprintf("seed%d.schedule", o.seed))
	f, err := os.Create(name)
	if err != nil {
		return nil, err
	}
	fmt.Printf("seed %d: %d faults, in %s\nthe same again: -seed %d, or -schedule %s\n", o.seed, len(schedule), name, o.seed, name)
	return schedule, errors.Join(writeSchedule(f, schedule), f.Close())
}

// one runs one kind of server under the schedule.
func (o options) one(ctx context.Context, schedule []fault) (r result, err error) {
	scope := new(testkit.Scope)
	defer func() { err = errors.Join(err, scope.Close()) }()
	var kind server
	var program string
	if err := scope.Try(func() { kind, program = o.build(scope) }); err != nil {
		return result{}, err
	}
	dir, err := filepath.Abs(filepath.Join(o.out, o.server))
	if err != nil {
		return result{}, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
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
	c.fell = lab.fell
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
	err = lab.run(ctx)
	if lab.fleet != nil {
		lab.result.Fleet.CPUSeconds = lab.stopFleet().Seconds()
		if err == nil && o.judgesLiveness() {
			lab.checkCounts(ctx)
		}
	}
	for _, f := range schedule {
		if o.each && lab.result.Faults[f.Kind] == 0 {
			lab.result.Undecided = append(lab.result.Undecided, "the fault "+f.Kind+" did not take place")
		}
	}
	lab.result.Seconds = time.Since(began).Seconds()
	lab.result.Replaced = int(lab.faults.replaced.Load())
	lab.result.Resets = int(lab.faults.resets.Load())
	lab.result.Killed, lab.result.Frozen, lab.result.Isolated = lab.rec.result(killed), lab.rec.result(frozen), lab.rec.result(isolated)
	lab.result.PowerCuts, lab.result.LostFiles, lab.result.LostNames = lab.faults.cuts, lab.faults.loss.Files, lab.faults.loss.Names
	return lab.result, err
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

// build returns the selected server and its description.
func (o options) build(t testkit.TB) (server, string) {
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
		t.Fatalf("-server %s: holdfast, holdfast-etcd, etcd, release or mixed", o.server)
	}
	if o.binary == "" {
		o.binary = clustertest.LabBinary(t)
	}
	binary, err := filepath.Abs(o.binary)
	testkit.Check(t, err)
	switch o.server {
	case "holdfast":
		return native{binary: binary}, "holdfast server"
	case "mixed":
		return native{binary: binary, released: clustertest.Release(t, release)}, "holdfast server, mixed with " + release
	}
	return &foreign{binary}, "holdfast etcd"
}
