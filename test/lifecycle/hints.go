package lifecycle

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The patterns include the command names of the previews, which print hints too.
var (
	// hintPattern matches a command in backticks, or from a colon, "then" or the indentation up to
	// the next punctuation.
	hintPattern = regexp.MustCompile("(?m)`holdfast ([^`]+)`|(?:: |then |^ +)holdfast ([^`\n]+?)(?:[,;.] | \\(|[,;.]?$)")

	placeholder = regexp.MustCompile(`(^|[ [])[A-Z][A-Z_:,-]+([] ]|$)|…|\.\.\.`)

	// decision matches what overrides a refusal or cuts holders off. A step has to ask for that.
	decision = regexp.MustCompile(`--(force|lost|replace|stop-at-gap|skip-later-revocations|apply|finish|cancel|yes)\b|^backup schedule none|^context remove-key|^(standby|follow) abandon` +
		`|^credential revoke (standby|backup-recipient)/|^seal slots remove|^(rotate kek|seal rotate --kek) --member`)

	// daemon matches the commands that do not return. Steps start those with the host's flags.
	daemon = regexp.MustCompile(`^(server|cert agent|standby run|(standby|follow) salvage|follow( -|$)|kms -)`)

	printsCode = regexp.MustCompile(`^(backup recovery create|rotate backup)$`)
)

// hints returns the arguments of the commands in a text that can be typed as they are printed.
func hints(text string) (found []string) {
	for _, match := range hintPattern.FindAllStringSubmatch(text, -1) {
		arguments := match[1] + match[2]
		skip := placeholder.MatchString(arguments) || decision.MatchString(arguments) || daemon.MatchString(arguments)
		if !skip && !slices.Contains(found, arguments) {
			found = append(found, arguments)
		}
	}
	return found
}

// followHints types the commands in a text without reading the conditions around them. A command
// may be refused, but it must exist, and the invariants must hold afterwards.
func (w *world) followHints(h *host, text string) {
	for _, arguments := range hints(text) {
		if strings.HasPrefix(arguments, "backup verify") {
			arguments += " " + w.codeFlags()
		}
		line := w.line(command{arguments: w.portable(arguments), secret: printsCode.MatchString(arguments)}, h)
		if r := w.may("%s", line); r.code == 2 {
			w.record("[ $? != 2 ] || fault 'the hint is not a valid command'")
			failf("the hint `holdfast %s` is not a valid command; %s", arguments, r)
		}
	}
}

// followStatus follows the remedies and the advice of `holdfast status` on a host.
func (w *world) followStatus(h *host) {
	s := w.status(h)
	for _, need := range slices.Concat(s.Needs, s.Advice) {
		w.followRemedy(h, need)
	}
}

// followRemedy is like followHints, but meets one condition: a certificate that an agent has renewed
// in a drill is replaced before it is revoked.
func (w *world) followRemedy(h *host, need statusNeed) {
	for _, agent := range w.discovery.agents {
		if strings.Contains(need.Remedy, "issue a replacement first") && strings.Contains(need.What, strconv.Quote(agent.name)) {
			w.enrollAgain(agent)
		}
	}
	w.followHints(h, need.Remedy)
}

// allHintsFollowed does all that `holdfast status` suggests, on every host that has a member.
func (w *world) allHintsFollowed() {
	for _, h := range slices.Concat(w.members, w.former.members) {
		if !h.released {
			w.followStatus(h)
		}
	}
}
