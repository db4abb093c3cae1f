package main

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"
)

// options are what the command line says.
type options struct {
	run                                                         string
	server, servers, binary, out, json, schedule, faults, plant string
	members, sites, clients, elections, each                    int
	length, round, pause, roundTrip, lasting                    time.Duration
	seed                                                        uint64
	keep, clean, list, soak                                     bool
	fleet, fleetConnections                                     int
	deleteKeys, snapshotMB, latencySamples                      int
}

// parse reads a command line. It exits after -h, or if a flag is malformed.
func parse(args []string) (options, error) {
	var o options
	f := flag.NewFlagSet("lab", flag.ExitOnError)
	f.StringVar(&o.run, "run", "", "a predefined run, which takes no other flag: "+strings.Join(runNames(), ", "))
	f.StringVar(&o.servers, "server", "holdfast", "what to run, one after the other under the same schedule: holdfast (`holdfast server`), holdfast-etcd (`holdfast etcd` with TLS), etcd (the real one), release (`holdfast server` of the last release), mixed (members of both versions), image (`holdfast server` from the image in HOLDFAST_PACKAGES)")
	f.StringVar(&o.binary, "binary", "", "the holdfast binary (default: a laboratory build of this checkout)")
	f.IntVar(&o.members, "members", 3, "members: 1, 3, 5 or 7")
	f.IntVar(&o.sites, "sites", 1, "sites over which the members are spread: 1, or from 3 to the number of members")
	f.DurationVar(&o.roundTrip, "round-trip", 80*time.Millisecond, "round-trip time between sites")
	f.IntVar(&o.latencySamples, "latency-samples", 100, "requests of each kind whose latency is measured with -sites")
	f.IntVar(&o.clients, "clients", 12, "clients, beside watchers and what asks Consul's API")
	f.IntVar(&o.fleet, "fleet", 2000, "clients that list and watch one prefix, and reconnect after every fault; the default is 0 with -elections, a release, the image or etcd")
	f.IntVar(&o.fleetConnections, "fleet-connections", 500, "most connections that the clients of the fleet share")
	f.IntVar(&o.elections, "elections", 0, "compare the elections of preview 3 and this checkout in so many cycles of link faults; replaces -server, -for, -faults and -schedule")
	f.DurationVar(&o.pause, "pause", 15*time.Millisecond, "pause of a client between two requests")
	f.DurationVar(&o.length, "for", 10*time.Minute, "how long")
	f.DurationVar(&o.round, "round", 2*time.Minute, "after how long the cluster is let come to rest, and what was seen is judged")
	f.Uint64Var(&o.seed, "seed", 0, "seed of the schedule (default: the time)")
	f.StringVar(&o.faults, "faults", "", "kinds of faults, comma-separated, by name or its beginning; -NAME leaves out (default: all)")
	f.IntVar(&o.each, "each", 0, "inject each selected kind of fault so many times, in random order, however long that takes; replaces -for")
	f.DurationVar(&o.lasting, "lasting", 0, "with -each, let every fault last as close to this time as its kind allows (default: random times)")
	f.IntVar(&o.deleteKeys, "delete-keys", 400_000, "keys that the fault large-delete deletes with one request")
	f.IntVar(&o.snapshotMB, "snapshot-mb", 160, "megabytes that the faults large-snapshot and kill-snapshot add to the state")
	f.StringVar(&o.schedule, "schedule", "", "file with the faults to do, a line each, as a run writes them; wins over -seed and -faults")
	f.StringVar(&o.plant, "plant", "", "a bug that the laboratory build is to have (see internal/base/faultinject); the run passes only if it finds the bug, or survives poison")
	f.StringVar(&o.out, "out", "", "directory for logs, schedules, histories (default: a new one, which is removed if the run passes)")
	f.StringVar(&o.json, "json", "", "file for the figures as JSON")
	f.BoolVar(&o.soak, "soak", false, "add backups, rotations and large values to a few mild faults, and judge the growth of resources and a restore")
	f.BoolVar(&o.keep, "keep", false, "keep the logs and every history, also good ones")
	f.BoolVar(&o.clean, "clean", false, "remove namespaces, interfaces and mounts of laboratories that were killed, and end")
	f.BoolVar(&o.list, "list", false, "list the kinds of faults, and end")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	if o.run != "" && f.NFlag() > 1 {
		return o, errors.New("-run takes no other flag; to vary a step, copy the flags that the run prints")
	}

	given := false
	f.Visit(func(f *flag.Flag) { given = given || f.Name == "fleet" })
	if !given && !o.hasFleetByDefault() {
		o.fleet = 0
	}
	if err := o.validate(); err != nil {
		return o, err
	}

	// With -elections and -each, the schedule ends the run.
	if o.elections > 0 {
		o.servers = "release,holdfast"
		o.length = time.Duration(o.elections) * time.Hour
	}
	if o.each > 0 {
		o.length = time.Duration(o.each) * 24 * time.Hour
	}
	if o.seed == 0 {
		o.seed = uint64(time.Now().UnixNano())
	}
	return o, nil
}

func (o options) validate() error {
	switch {
	case !slices.Contains([]int{1, 3, 5, 7}, o.members):
		return fmt.Errorf("-members %d: 1, 3, 5 or 7", o.members)
	case o.sites != 1 && (o.sites < 3 || o.sites > o.members || o.roundTrip <= 0):
		return errors.New("-sites must be 1, or from 3 to the number of members, with a positive -round-trip")
	case o.elections < 0 || o.elections > 0 && o.members == 1:
		return errors.New("-elections needs a positive number of cycles, and at least 3 members")
	case o.members == 1 && strings.Contains(o.servers, "mixed"):
		return errors.New("-server mixed needs at least 3 members")
	case o.deleteKeys < 1 || o.snapshotMB < 1 || o.latencySamples < 1:
		return errors.New("-delete-keys, -snapshot-mb and -latency-samples must be positive")
	case o.fleet < 0 || o.fleetConnections < 1:
		return errors.New("-fleet must not be negative, and -fleet-connections must be positive")
	case o.fleet > 0 && o.elections > 0:
		return errors.New("-elections runs without a fleet; omit -fleet")
	case o.each < 0 || o.lasting < 0:
		return errors.New("-each and -lasting must not be negative")
	case o.soak && (o.members != soakSize || o.servers != "holdfast" && o.servers != "image"):
		return errors.New("-soak needs 3 members, and -server holdfast or image")
	case o.lasting > 0 && o.each == 0:
		return errors.New("-lasting needs -each")
	}
	return nil
}

// serverNames returns the servers of -server.
func (o options) serverNames() (names []string) {
	for name := range strings.SplitSeq(o.servers, ",") {
		names = append(names, strings.TrimSpace(name))
	}
	return names
}

// hasFleetByDefault reports whether all servers of the run promise to withstand a fleet.
func (o options) hasFleetByDefault() bool {
	return o.elections == 0 && !slices.ContainsFunc(o.serverNames(), func(name string) bool {
		return !options{server: name}.judgesLiveness()
	})
}
