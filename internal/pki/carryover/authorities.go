package carryover

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// rotation is the progress of a CA rotation.
type rotation struct {
	Generation int
	Phase      pkitypes.Phase
	Since      time.Time
	NewRoot    bool
}

// step returns the total number of rotation steps completed. Each rotation has three: stage, apply
// and finish.
func (r rotation) step() int {
	switch r.Phase {
	case pkitypes.Staged:
		return 3*r.Generation + 1
	case pkitypes.Applied:
		return 3*r.Generation - 1
	default:
		return 3 * r.Generation
	}
}

// reportRotation reports the rotation steps that the restore undid, with the commands to repeat
// them.
func (c *Merger) reportRotation(name, subject, command string, have, after rotation) {
	from, to := have.step(), after.step()
	if after.Since.Before(have.Since) || to == from {
		return
	}
	if to < from {
		if have.Phase == pkitypes.Staged && to == from-1 {
			c.ReportUndone("ca-rotation", name, "the rotation of "+subject+" was canceled after the restore point, and is staged again", command+" --cancel")
		}
		return
	}
	// New rotations generate different keys than the rotations that were undone. Finishing the
	// rotation in progress and running one more is enough to retire every key that the original
	// cluster had retired.
	to = min(to, (from+2)/3*3+3)
	var commands []string
	for step := from; step < to; step++ {
		commands = append(commands, command+[]string{"", " --apply", " --finish"}[step%3])
	}
	text := "the rotation of " + subject + " continued after the restore point, so the keys that it retired are trusted again"
	if to > (from+2)/3*3 {
		text = subject + " was rotated after the restore point, so the previous keys are trusted again. Hosts that trust only the newer keys, or have certificates signed by them, need new certificates"
	}
	c.ReportUndone("ca-rotation", name, text, commands...)
}

func (c *Merger) clusterCARotation(r Change) error {
	have, after, err := Versions[rotation](c, r)
	if err == nil && r.After != nil {
		c.reportRotation("", "the cluster's own CA", "holdfast rotate ca", have, after)
	}
	return err
}

func (c *Merger) servicesRotation(r Change) error {
	have, after, err := Versions[rotation](c, r)
	if err == nil && after.Generation > have.Generation {
		c.ReportUndone("ca-rotation", "services", "the services root was rotated after the restore point, so the previous key is in use again", "holdfast rotate ca services")
	}
	return err
}

// namedCA keeps a disabled CA disabled and an extended CA extended, and reports all other changes to a named CA.
func (c *Merger) namedCA(r Change) error {
	name := r.name(1)
	if r.After == nil || strings.Contains(name, ".") { // a previous or the next generation
		return nil
	}
	if c.Value(r.Key) == nil {
		c.ReportUndone("ca", name, fmt.Sprintf("the CA %q was created after the restore point and no longer exists; import it from an export or create it again", name))
		return nil
	}
	type record struct {
		Ended    fields
		Policy   fields
		Rotation rotation
	}
	have, after, err := Versions[record](c, r)
	var before record
	if err = errors.Join(err, Decode(r.Before, &before), c.carryExtension(r)); err != nil {
		return err
	}
	c.reportRotation(name, fmt.Sprintf("the CA %q", name), "holdfast rotate ca "+name, have.Rotation, after.Rotation)
	policy := func(of record) fields { // a disabled CA stores its profiles in Ended
		p := maps.Clone(of.Policy)
		if of.Ended != nil && p != nil {
			p["profiles"] = of.Ended["profiles"]
		}
		return p
	}
	same := func(a, b record) bool {
		return maps.EqualFunc(policy(a), policy(b), func(x, y json.RawMessage) bool { return bytes.Equal(x, y) })
	}
	if !same(after, before) && !same(after, have) {
		c.ReportUndone("ca-policy", name, fmt.Sprintf("the policy of the CA %q was changed after the restore point and has been reverted", name), "holdfast ca policy "+name)
	}
	if after.Ended == nil || before.Ended != nil || have.Ended != nil || !c.Revoke("ended-ca", "disabled CAs", name) {
		return nil
	}
	if have.Policy == nil {
		return errors.New("the CA has no policy")
	}
	after.Ended["profiles"], have.Policy["profiles"] = have.Policy["profiles"], json.RawMessage("[]")
	changed := fields{}
	if changed["ended"], err = json.Marshal(after.Ended); err != nil {
		return err
	}
	if changed["policy"], err = json.Marshal(have.Policy); err != nil {
		return err
	}
	if next := r.Key + ".next"; c.Value(next) != nil { // otherwise the staged generation could issue once it is applied
		err = c.set(next, changed)
	}
	return errors.Join(err, c.set(r.Key, changed))
}

// enrollmentSettings reports later changes to ACME or EST settings.
func (c *Merger) enrollmentSettings(r Change) error {
	protocol, _, _ := strings.Cut(r.Key, "/")
	name := r.Key[strings.LastIndex(r.Key, "/")+1:]
	if r.After != nil && r.Changed() && !bytes.Equal(r.After, c.Value(r.Key)) && c.Value(caspace.AuthorityRows+name) != nil {
		text := fmt.Sprintf("the %s settings of the CA %q were changed after the restore point and have been reverted", strings.ToUpper(protocol), name)
		c.ReportUndone(protocol+"-settings", name, text, "holdfast ca "+protocol+" "+name)
	}
	return nil
}
