package lifecycle

// situation is what the planner knows about a world: enough to tell which steps are possible.
type situation struct {
	members  int  // of the cluster that clients use
	standbys int  // that follow it
	former   int  // members of the read-only cluster that it took over from
	schedule bool // it has a backup schedule
	backup   bool // there is a manual backup
	released bool // it runs the released version
	etcd     bool // it runs the real etcd
	imported bool // its data directories contain etcd's plain-text files
	acls     bool // its Consul servers have ACLs enabled
	tls      bool // its Consul servers have migrated to TLS
	provider bool // new hosts keep their KEK in a key provider
	relayed  bool // its listed members reach each other through relays
	staged   bool // its listed members have a staged root
}

// legacy reports whether the binary under test has yet to be installed.
func (s situation) legacy() bool { return s.released || s.etcd }

// step is one thing that an operator does.
type step struct {
	name     string
	possible func(situation) bool // nil: always
	run      func(*world)         // does it, and fails unless the effect is observed
	effect   func(*situation)     // nil: none

	opens      float64 // the share of seeds that have it among their first steps
	listens    bool    // it opens the ports of a host
	onlyStarts bool    // it has no command, and only starts a process
	local      bool    // its command concerns one host, and has no meaning on the others
	late       int     // its group of late steps, from 1; 0: every seed can have it
	mishaps    string  // the names of the mishaps that only fit the steps that list them
}

// serverMode is `holdfast server`.
var serverMode = &mode{
	name: "server", steps: serverSteps, mishaps: serverMishaps,
	starts:     []situation{{members: 1}, {members: 1, released: true}},
	roundSeeds: 208, lateSeeds: []uint64{65, 77, 125, 181, 189}, planLength: 16,
	spared: func(s situation, _ *step) bool { return s.released },
	begin:  (*world).bootstrap, check: (*world).check, adopted: (*world).noteCluster, halfway: (*world).checkHalfway,
}

var serverSteps = []*step{
	{name: "backup", run: (*world).backup, effect: func(s *situation) { s.backup = true }},
	{name: "schedule", run: (*world).schedule, opens: 0.8, effect: func(s *situation) { s.schedule = true }},
	{name: "restore", run: (*world).restore, listens: true, local: true, possible: scheduled, effect: restored},
	{
		name: "restore-at", run: (*world).restoreAt, listens: true, local: true, possible: scheduled,
		// The released version loses KMS keys here, so today's binary restores.
		effect: func(s *situation) { restored(s); s.released = false },
	},
	{
		name: "restore-file", run: (*world).restoreFile, listens: true, local: true, effect: restored,
		possible: func(s situation) bool { return s.backup },
	},
	{
		name: "follow", run: (*world).follow, opens: 0.5, local: true,
		// The released version cannot reseed a second standby after a failover.
		possible: func(s situation) bool { return s.standbys == 0 || s.standbys == 1 && !s.released },
		effect:   func(s *situation) { s.standbys++ },
	},
	{name: "take-over", run: (*world).takeOver, listens: true, possible: followed, effect: failedOver},
	{name: "take-over-lost", run: (*world).takeOverLost, listens: true, local: true, possible: followed, effect: failedOver},
	{
		name: "fail-back", run: (*world).failBack, listens: true,
		possible: func(s situation) bool { return s.former > 0 && !s.released },
		effect:   func(s *situation) { s.members, s.former = s.former, s.members },
	},
	{
		name: "rotate-ca", run: (*world).rotateCA,
		// The released version cuts standbys off.
		possible: func(s situation) bool { return !s.released || s.standbys == 0 },
	},
	{name: "rotate-named-ca", run: (*world).rotateNamedCA},
	{name: "rotate-services", run: (*world).rotateServices},
	{name: "rotate-secret", run: (*world).rotateSecret},
	{name: "rotate-gossip", run: (*world).rotateGossip},
	{name: "rotate-kms", run: (*world).rotateKMS},
	{name: "rotate-backup", run: (*world).rotateBackup},
	{name: "rotate-all", run: (*world).rotateAll},
	{
		name: "join", run: (*world).join, opens: 0.3, listens: true,
		possible: func(s situation) bool { return s.members < 4 },
		effect:   func(s *situation) { s.members++ },
	},
	{
		name: "remove", run: (*world).remove,
		possible: func(s situation) bool { return s.members > 1 },
		effect:   func(s *situation) { s.members-- },
	},
	{name: "replace", run: (*world).replace, listens: true, possible: func(s situation) bool { return s.members > 2 }},
	{
		name: "force", run: (*world).force, listens: true, local: true, onlyStarts: true,
		// The released version cannot continue backups or standbys that are ahead of the survivor.
		possible: func(s situation) bool { return !s.released || s.members == 1 || !s.schedule && s.standbys == 0 },
		effect:   func(s *situation) { s.members = 1 },
	},
	{
		name: "import", run: (*world).importSnapshot, listens: true, local: true,
		effect: func(s *situation) { *s = situation{members: 1, released: s.released, provider: s.provider} },
	},
	{
		name: "upgrade", run: (*world).upgrade,
		possible: func(s situation) bool { return s.released },
		effect:   func(s *situation) { s.released = false },
	},
	{name: "issue", run: (*world).issue},
	{name: "renew", run: (*world).renew, local: true},
	{name: "revoke", run: (*world).revoke},
	{name: "access-add", run: (*world).accessAdd, possible: modern, late: 1},
	{name: "access-remove", run: (*world).accessRemove, possible: modern, late: 1},
	{name: "drill", run: (*world).drill, possible: rehearsable, late: 2},
	{name: "drill-lost", run: (*world).drillLost, possible: followed, effect: func(s *situation) { s.released = false }, late: 2},
	{name: "round-trip", run: (*world).roundTrip, possible: rehearsable, effect: func(s *situation) { s.former = 0 }, late: 2},
	{name: "rotate-data-keys", run: (*world).rotateDataKeys, possible: modern, late: 2},
	{name: "rotate-kek", run: (*world).rotateKEK, possible: modern, late: 2},
	{name: "move-to-provider", run: (*world).moveToProvider, possible: modern, effect: func(s *situation) { s.provider = true }, late: 2},
	{
		name: "provider-outage", run: (*world).providerOutage, local: true, onlyStarts: true, late: 2,
		possible: func(s situation) bool { return s.provider },
	},

	{name: "rotate-routine", run: (*world).rotateRoutine, possible: modern, late: 3},
	{name: "apply", run: (*world).apply, possible: modern, late: 3},
	{name: "list", run: (*world).list, local: true, onlyStarts: true, possible: modern, late: 3},
	{
		name: "list-join", run: (*world).listJoin, listens: true, local: true, onlyStarts: true, late: 3,
		possible: func(s situation) bool { return modern(s) && s.members < 4 },
		effect:   func(s *situation) { s.members++ },
	},
	{
		name: "self-replace", run: (*world).selfReplace, listens: true, local: true, onlyStarts: true, late: 3,
		possible: func(s situation) bool { return modern(s) && s.members > 2 },
	},
	{
		name: "crash-leader", run: (*world).crashLeader, local: true, onlyStarts: true, late: 3,
		possible: func(s situation) bool { return modern(s) && s.members > 2 },
	},

	{name: "fleet", run: (*world).fleet, local: true, onlyStarts: true, possible: modern, late: 4},
	{name: "quota", run: (*world).quota, possible: modern, late: 5},
	{name: "undo", run: (*world).undo, possible: modern, late: 5},
}

func scheduled(s situation) bool { return s.schedule }

func followed(s situation) bool { return s.standbys > 0 }

func rehearsable(s situation) bool { return followed(s) && modern(s) }

func restored(s *situation) { s.members, s.standbys, s.former, s.schedule = 1, 0, 0, true }

func failedOver(s *situation) { s.members, s.standbys, s.former = 1, s.standbys-1, s.members }

// after returns the situation that the step leaves.
func (t *step) after(s situation) situation {
	if t.effect != nil {
		t.effect(&s)
	}
	return s
}

// allowed returns the steps that are possible.
func (m *mode) allowed(s situation) (allowed []*step) {
	for _, t := range m.steps {
		if t.possible == nil || t.possible(s) {
			allowed = append(allowed, t)
		}
	}
	return allowed
}
