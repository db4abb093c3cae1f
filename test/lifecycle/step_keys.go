package lifecycle

import (
	"fmt"
	"slices"
)

// rotation is the output of `holdfast rotate status`.
type rotation struct {
	Generation int
	Phase      string
	NewRoot    bool
	Waiting    []string
}

func (w *world) rotationLine(name string) string {
	return fmt.Sprintf("on %s rotate status %s -o json", w.admin(), name)
}

func (w *world) rotation(name string) rotation {
	return readJSON[rotation](&w.shell, "%s", w.rotationLine(name))
}

// changes fails unless action changes the output of each observing command.
func (w *world) changes(action func(), observers ...string) {
	before, refs := make([]string, len(observers)), make([]string, len(observers))
	for i, line := range observers {
		w.unrecorded(func() { before[i] = w.eventually("%s", line).stdout })
		refs[i] = w.bind("before", "", line)
	}
	action()
	for i, line := range observers {
		w.await(fmt.Sprintf(`differs "%s" %s`, refs[i], line), func() error {
			if r := w.ask("%s", line); !r.ok() || r.stdout == before[i] {
				return fmt.Errorf("the step had no effect on `%s`; %s", line, r)
			}
			return nil
		})
	}
}

// completeRotation takes a CA through all phases, or through the rest of a rotation that is under
// way. name is empty for the cluster's own CA.
func (w *world) completeRotation(name string) {
	before := w.rotation(name)
	if before.Phase == "" {
		w.administer("rotate ca %s", name)
	}
	// The leader continues automatically if nobody holds a certificate, so each flag may come late.
	for _, phase := range []struct{ name, flag string }{{"staged", "--apply"}, {"applied", "--finish"}} {
		line := fmt.Sprintf("on %s rotate ca %s %s", w.admin(), name, phase.flag)
		w.await(fmt.Sprintf(`eval '%s; is ".phase != \"%s\"" %s'`, line, phase.name, w.rotationLine(name)), func() error {
			now := w.rotation(name)
			if now.Phase != phase.name {
				return nil
			}
			if w.released() && now.Waiting != nil { // its flags do not wait for the members
				return fmt.Errorf("%v do not adopt the phase %s", now.Waiting, phase.name)
			}
			if r := w.ask("%s", line); !r.ok() {
				return fmt.Errorf("the rotation stays %s; %s", phase.name, r)
			}
			return nil
		})
	}
	filter := fmt.Sprintf(`.phase == "" and (.generation > %d or %t)`, before.Generation, before.Phase == "applied")
	awaitJSON(&w.shell, w.rotationLine(name), filter, func(r rotation) bool {
		return r.Phase == "" && (r.Generation > before.Generation || before.Phase == "applied")
	})
}

// rotateCA rotates the cluster's root. Standbys have to connect again afterwards.
func (w *world) rotateCA() {
	w.completeRotation("")
	// --finish cuts off the admins who have not renewed.
	w.ledger.certificates = slices.DeleteFunc(w.ledger.certificates, func(c *certificate) bool {
		return c.authority == "admin" && !c.revoked
	})
	for _, h := range w.standbys {
		w.stop(h)
		w.start(h, h.arguments)
	}
}

// endPreviousRoot stops serving the previous root to ACME and cfssl clients. `holdfast status` asks
// for that after a member was removed.
func (w *world) endPreviousRoot() {
	if w.rotation("").Phase != "" {
		w.rotateCA()
		for _, h := range w.standbys {
			w.awaitStandby(h, w.now())
		}
	}
	w.may("on %s rotate ca --finish", w.admin()) // rotateCA may have done it
}

func (w *world) rotateNamedCA() { w.completeRotation("web") }

// rotateServices rotates the root above the named CA. A previous rotation ends first: the named CA
// has to leave the previous root, with a key that was staged after that rotation began.
func (w *world) rotateServices() {
	if w.rotation("services").Phase != "" {
		w.quietly(func() {
			if w.rotation("web").Phase != "" {
				w.completeRotation("web")
			}
			w.completeRotation("web")
			awaitJSON(&w.shell, w.rotationLine("services"), `.phase == ""`, func(r rotation) bool { return r.Phase == "" })
		})
	}
	w.changes(func() { w.administer("rotate ca services") }, fmt.Sprintf("on %s ca show services --output ca", w.admin()))
}

func (w *world) rotateSecret() {
	w.changes(func() { w.administer("rotate secret") }, fmt.Sprintf("secret_since %s", w.admin()))
}

// rotateGossip excludes a removed agent.
func (w *world) rotateGossip() {
	w.removeAgent()
	rotate := func() { w.administer("rotate gossip") }
	if w.released() { // it fails until gossip has noticed that a removed member is gone
		rotate = func() { w.eventually("on %s rotate gossip", w.admin()) }
	}
	w.changes(rotate, fmt.Sprintf("on %s consul keygen -cluster", w.admin()))
	w.checkRemovedAgent()
}

func (w *world) rotateKMS() {
	w.changes(func() { w.administer("rotate kms") }, fmt.Sprintf("api %s kms/status", w.admin()))
}

// rotateBackup replaces the recovery code, with or without the signing key. The code of a first
// attempt is lost behind a pipe.
func (w *world) rotateBackup() {
	if h := w.admin(); !h.released {
		w.may("on %s rotate backup --code-out - | cat >/dev/null", h)
		w.codeInForce()
	}
	arguments := []string{"rotate backup", "backup recovery create"}[w.random.IntN(2)]
	w.changes(func() {
		w.followHints(w.admin(), w.perform(command{host: w.admin(), arguments: arguments, secret: true}).stderr)
	}, fmt.Sprintf("code_id %s", w.admin()))
}

// rotateAll begins all rotations, and leaves those of the CAs under way for the next steps.
func (w *world) rotateAll() {
	if r := w.rotation(""); r.Phase != "" && !r.NewRoot { // the command would fail, and ask for this
		w.rotateCA()
		for _, h := range w.standbys {
			w.awaitStandby(h, w.now())
		}
	}
	w.changes(func() { w.administer("rotate --all --yes --code-out $CODE") },
		fmt.Sprintf("code_id %s", w.admin()), fmt.Sprintf("secret_since %s", w.admin()), fmt.Sprintf("api %s kms/status", w.admin()))
}

// rotateRoutine is the yearly rotation, which must change no ca.pem.
func (w *world) rotateRoutine() {
	trusted := func() (files string) {
		for _, name := range []string{"client", "web"} {
			files += w.eventually("on %s ca show %s --output ca", w.admin(), name).stdout
		}
		return files
	}
	idle := w.rotation("").Phase == "" && w.rotation("web").Phase == "" // another rotation can advance at any time
	before := trusted()
	w.changes(func() { w.administer("rotate --all --keep-roots") }, fmt.Sprintf("secret_since %s", w.admin()), fmt.Sprintf("api %s kms/status", w.admin()))
	if idle && trusted() != before {
		failf("rotate --all --keep-roots has changed a ca.pem")
	}
}
