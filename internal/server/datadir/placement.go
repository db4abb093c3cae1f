package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/fault"
)

// Placement describes the storage of a key file in relation to its data directory.
type Placement struct {
	Apart bool // the key and the data are on different devices
	// Volume is the mount point of the data's file system. It is empty for the root file system, in
	// memory, and in a container, whose runtime mounts all volumes before the start.
	Volume string
	// Detached reports that the data is on a volume, which may be a bind mount, and that the key is
	// not. It is false in a container, where Ephemeral tells whether the key lasts.
	Detached bool
	Denied   bool // this process cannot create the key file
	// Volatile reports that the key, unlike the data, is in memory or on an overlay. Hosts also use
	// those file systems for keys that are supplied at every boot.
	Volatile bool
	// Ephemeral names the key's storage, such as "an anonymous volume", if a container runtime
	// discards that storage and keeps the data.
	Ephemeral string
	// DataEphemeral is like Ephemeral, but names the storage of data that a runtime discards.
	DataEphemeral string
	// Discarded is like DataEphemeral, but also names storage that lasts as long as a pod.
	Discarded string
	ReadOnly  bool // the key is on a read-only mount
	Container bool // this process runs in a container
	Pod       bool // the container belongs to a Kubernetes pod
}

// insideName is the file name that hints suggest for a key in the data directory.
const insideName = "sealing.kek"

// placement returns the zero Placement for a location that is not a key file.
func (k Key) placement() (Placement, error) {
	if k.provider != "file" || k.env.Mounts == nil {
		return Placement{}, nil
	}
	return k.env.Mounts(k.dir, k.at)
}

// checkDurable returns an error if a key that is written to this location could be lost while the
// data survives.
func (k Key) checkDurable() error {
	p, err := k.placement()
	switch {
	case err != nil:
		return err
	case p.Ephemeral != "":
		return fmt.Errorf("%s is on a separate volume, but %s will be lost with the container, because it is in %s", k.dir, filepath.Dir(k.at), p.Ephemeral)
	case p.Volatile && (p.Container || !k.configured):
		return fmt.Errorf("%s is on a separate volume, but %s will be lost with the container or at the next reboot", k.dir, filepath.Dir(k.at))
	}
	return nil
}

// discards reports whether an existing key file disappears with the container. A key on a read-only
// mount was supplied from outside, so the next container receives it too.
func (p Placement) discards() bool { return p.Ephemeral != "" && !p.ReadOnly }

// locationHint returns the settings that give a new member a durable KEK in place of k.
func (k Key) locationHint() string {
	var advice string
	switch p, _ := k.placement(); { // the general advice also applies if the mounts are unknown
	case p.Pod:
		advice = "\n  - in Kubernetes, run `kubectl create secret generic holdfast-kek --from-literal=kek=$(openssl rand -base64 32)` once, " +
			"add `- {name: SEAL_KEK, valueFrom: {secretKeyRef: {name: holdfast-kek, key: kek}}}` to the container's env, and add `- --seal-kek=env:SEAL_KEK` to its arguments"
	case p.Container && !k.configured && k.env.UserConfigDir != "" && !Within(k.dir, k.env.UserConfigDir):
		advice = fmt.Sprintf("\n  - with Docker or Podman, add `-v holdfast-keys:%s`"+
			"\n  - with Compose, add `- holdfast-keys:%[1]s` to the service's volumes, and `holdfast-keys:` to the top-level volumes", k.env.UserConfigDir)
	}
	return fmt.Sprintf("choose a location for the KEK (docs/security/encryption-at-rest.md#choose-the-kek-location):%s"+
		"\n  - in a persistent directory that this user can write to, use --seal-kek file:/PATH/%s.kek"+
		"\n  - if the data directory is the only persistent storage, use --seal-kek file:%s (any copy of the directory then includes the key)",
		advice, filepath.Base(k.dir), filepath.Join(k.dir, insideName))
}

// warnEphemeralData warns about a new data directory that is outside the container's volumes, as
// happens if a manifest relies on another image's working directory.
func (d *Dir) warnEphemeralData() {
	if p := d.dataPlacement(); p.DataEphemeral != "" {
		d.env.Log.Warn("the data directory is in "+p.DataEphemeral+", so the data can be lost with the container", "data-dir", d.dir,
			"hint", "to keep the data, set --data-dir to a directory on a named or persistent volume")
	}
}

func (d *Dir) dataPlacement() Placement {
	return d.knownPlacement(Key{provider: "file", at: d.dir, dir: d.dir, env: d.env})
}

// knownPlacement is like Key.placement, but examines each location only once, because every health
// report asks for it.
func (d *Dir) knownPlacement(k Key) Placement {
	if p, ok := d.placements.Load(k.String()); ok {
		return p.(Placement)
	}
	p, err := k.placement()
	if err == nil { // the test of the source reports an inaccessible key
		d.placements.Store(k.String(), p)
	}
	return p
}

const rescueSteps = "docs/reference/upgrades.md#rescue-a-key-from-a-container"

// placementProblems reports a source that the next container could not read: the key file itself
// would be gone, or every key that it lists.
func (d *Dir) placementProblems(s *source) []admintypes.SealProblem {
	key := d.key
	if !slices.ContainsFunc(s.entries, func(e entry) bool { return !d.knownPlacement(e.at).discards() }) {
		key = s.entries[0].at
	}
	p := d.knownPlacement(key)
	if !p.discards() {
		return nil
	}
	hint := []string{"do not replace or stop the container yet. First copy that file to persistent storage, and set --seal-kek to the copy; follow " + rescueSteps}
	if key.configured {
		hint = append(hint, "If every new container receives the same file, mount the file read-only")
	}
	return []admintypes.SealProblem{{
		Reason: problem.KEKEphemeral.Reason, Hint: strings.Join(hint, ". "),
		Text: fmt.Sprintf("the key encryption key (KEK) file %s is in %s, so %s can become unreadable when the container is replaced", key.at, p.Ephemeral, d.dir),
	}}
}

// adviseDiscarded adds a hint to the error for a key file that a previous container may have had.
func (d *Dir) adviseDiscarded(err error) error {
	if !errors.Is(err, fs.ErrNotExist) || fault.From(err).Hint != "" || d.knownPlacement(d.key).Ephemeral == "" {
		return err
	}
	if rescued := d.key.sibling(d.Path(insideName)); rescued.exists() {
		return fault.Advise(err, ErrKeyLocation.WithHint("the data directory contains a key file; start with --seal-kek %s", rescued))
	}
	return fault.Advise(err, ErrKeyLocation.WithHint("the key may have been in the previous container. Do not replace the containers of other members, and do not prune volumes; follow %s", rescueSteps))
}
