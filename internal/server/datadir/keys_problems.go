package datadir

import (
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/keyfile"
	"holdfast.dev/holdfast/internal/security/keyprovider"
	"holdfast.dev/holdfast/internal/security/seal"
)

// nextStep states what completes the change to the KEK of a pending slot.
func (k *Keys) nextStep(slot seal.Slot) string {
	k.mu.Lock()
	test, running, unfinished := k.test, k.running, k.unfinished
	k.mu.Unlock()
	key, cancel := k.d.key, fmt.Sprintf("To cancel instead, keep the previous key in place and run `holdfast seal slots remove %d`", slot.ID)
	plan := k.plan(test, "")
	for _, id := range plan.replaces {
		i, needed := plan.neededBy[id]
		switch {
		case !needed || !plan.arrived:
		case test.results[i].err != nil:
			return fmt.Sprintf("%s has failed and may need slot %d; restore that key, or remove its location from %s", test.results[i].at, id, key)
		case test.source.external():
			return fmt.Sprintf("%s yields both keys; remove the previous key from it, or run `holdfast rotate kek` to keep both", key)
		default:
			return fmt.Sprintf("%s yields both keys; remove the previous key from it", key)
		}
	}
	switch {
	case plan.arrived && unfinished != nil:
		return fmt.Sprintf("the member retries the last step, which failed: %v. %s", unfinished, fault.From(unfinished).Hint)
	case plan.arrived && running:
		return "no action is needed; the member is completing the change"
	case plan.arrived:
		return "start the member with the new key; it then removes the previous slot and rotates the data keys"
	case key.provider == "file":
		return fmt.Sprintf("store the new key or location in %s, or set --seal-kek to the new location and restart the member. A running member rereads the file within seconds. %s", key.at, cancel)
	case key.holdsText():
		return fmt.Sprintf("store the new key or location in %s, or set --seal-kek to the new location, and then restart the member. %s", key, cancel)
	}
	return "set --seal-kek to the new location and restart the member. " + cancel
}

// Problems returns what an operator must solve, according to the latest test of the source.
func (k *Keys) Problems() []admintypes.SealProblem { return k.problemsOf(k.latestTest()) }

// unsettled reports whether the source has a problem or a change is unfinished.
func (k *Keys) unsettled() bool {
	return slices.ContainsFunc(k.Problems(), func(p admintypes.SealProblem) bool { return p.Reason != problem.RecoveryCodeMissing.Reason })
}

func (k *Keys) problemsOf(test sourceTest) (problems []admintypes.SealProblem) {
	k.mu.Lock()
	circular, blocked := k.circular, k.reencryption.blocked
	k.mu.Unlock()
	problems = test.problems(k.d.key)
	problems = append(problems, k.d.placementProblems(test.source)...)
	if circular != nil {
		problems = append(problems, admintypes.SealProblem{Reason: problem.KeyProviderCircular.Reason, Text: circular.Error(), Hint: fault.From(circular).Hint})
	}
	if slot, ok := k.pending(); ok {
		problems = append(problems, admintypes.SealProblem{
			Reason: problem.KEKChangePending.Reason, Hint: k.nextStep(slot),
			Text: fmt.Sprintf("the change to the key encryption key (KEK) %s is not complete, so the previous KEK still opens the data directory", slot.KEKID),
		})
	}
	for _, i := range k.plan(test, "").wrap {
		problems = append(problems, admintypes.SealProblem{
			Reason: problem.KEKChangePending.Reason,
			Text:   fmt.Sprintf("the current key of %s has no slot yet, so that provider still depends on the key that wrapped slot %d", test.results[i].kek.ID(), test.results[i].Slot),
			Hint:   "keep that key enabled. A running member writes the slot automatically, and logs the reason if it cannot",
		})
	}
	if blocked != "" {
		problems = append(problems, admintypes.SealProblem{
			Reason: problem.ReencryptionBlocked.Reason, Text: "re-encryption is blocked, so the previous data keys cannot be destroyed: " + blocked,
			Hint: "a running member retries automatically, and removes files that a crash left unfinished when it starts. Check the free disk space, and find corrupt files with `holdfast seal verify`",
		})
	}
	if !slices.ContainsFunc(k.d.ring.Slots(), func(s seal.Slot) bool { return !isProvided(s) }) {
		problems = append(problems, admintypes.SealProblem{
			Reason: problem.RecoveryCodeMissing.Reason,
			Text:   "there is no recovery code, so the data is lost if the key provider loses its key or depends on this cluster",
			Hint:   "run `holdfast seal recovery create`, and store the code away from the host. Except under `holdfast server`, add --endpoints unix://ADMIN-SOCKET, or --data-dir DIR while stopped",
		})
	}
	return problems
}

// warnings returns the warnings about the source's providers.
func (s *source) warnings() (warnings []admintypes.SealProblem) {
	for _, p := range s.providers() {
		for _, w := range keyprovider.Warnings(p) {
			warnings = append(warnings, admintypes.SealProblem{Reason: problem.KeyProviderSettings.Reason, Text: w.Text, Hint: w.Hint})
		}
	}
	return warnings
}

// logWarnings logs the warnings that are new. The caller holds k.change.
func (k *Keys) logWarnings(s *source) {
	warnings := s.warnings()
	for _, w := range warnings {
		if !slices.Contains(k.warned, w) {
			k.d.env.Log.Warn(w.Text, "hint", w.Hint)
		}
	}
	k.warned = warnings
}

// Advice returns recommendations about the keys on this host.
func (k *Keys) Advice() (advice []admintypes.SealProblem) {
	s := k.latestTest().source
	advice = s.warnings()
	if _, pending := k.pending(); pending {
		return advice
	}
	advice = append(advice, k.d.choiceAdvice(s)...)
	if tpm := k.d.env.TPM; tpm != "" && s.has("file", "credential") {
		advice = append(advice, admintypes.SealProblem{
			Reason: problem.TPMUnused.Reason,
			Text:   "the host has a TPM, which could keep the key encryption key (KEK) off its disks",
			Hint:   "create a recovery code, and run `holdfast rotate kek --to tpm:" + tpm + " --recovery-file CODE` (with the package, add --service)",
		})
	}
	if previous := k.d.key.file().Previous(); k.d.key.provider == "file" && len(previous) > 0 && !k.unsettled() {
		advice = append(advice, admintypes.SealProblem{
			Reason: problem.PreviousKEK.Reason,
			Text:   "a previous key encryption key (KEK) or its location is still in " + strings.Join(previous, ", ") + ", and opens copies of the data directory from before its rotation",
			Hint:   "delete " + k.d.key.at + keyfile.PreviousSuffix + "*, unless another member shares the key file or you still need such a copy",
		})
	}
	if s.external() {
		for _, path := range k.d.setAsideWithLocalKey() {
			advice = append(advice, admintypes.SealProblem{
				Reason: problem.PreviousKEK.Reason,
				Text:   "the set-aside directory " + path + " is still encrypted with a key that was on this host, so a stolen disk may reveal its data and CA keys",
				Hint:   "delete that directory when you no longer need it",
			})
		}
	}
	return advice
}
