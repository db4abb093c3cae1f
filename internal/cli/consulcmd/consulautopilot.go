package consulcmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

const autopilotPath = "/v1/operator/autopilot/"

func consulAutopilot(args []string, std streams) error {
	return runGroup("operator autopilot", args, std, []consulCommand{
		{"get-config", "show the Autopilot configuration", consulGetAutopilot},
		{"health", "show server health; exit with 2 if any server is unhealthy", consulAutopilotHealth},
		{"set-config", "change the Autopilot configuration", consulSetAutopilot},
		{"state", "show the health of the cluster and of each server", consulAutopilotState},
	})
}

func consulGetAutopilot(args []string, std streams) error {
	set, c := clientFlags("operator autopilot get-config")
	if err := parse(set, args, std, "operator autopilot get-config [flags]", 0, 0); err != nil {
		return err
	}
	var a consultypes.AutopilotConfig
	if err := c.getJSON(autopilotPath+"configuration", &a); err != nil {
		return fmt.Errorf("failed to query the Autopilot configuration: %w", err)
	}
	fmt.Fprintf(std.out, "CleanupDeadServers = %t\nLastContactThreshold = %s\nMaxTrailingLogs = %d\nMinQuorum = %d\nServerStabilizationTime = %s\n",
		a.CleanupDeadServers, time.Duration(a.LastContactThreshold), a.MaxTrailingLogs, a.MinQuorum, time.Duration(a.ServerStabilizationTime))
	fmt.Fprintf(std.out, "RedundancyZoneTag = %q\nDisableUpgradeMigration = %t\nUpgradeVersionTag = %q\n", a.RedundancyZoneTag, a.DisableUpgradeMigration, a.UpgradeVersionTag)
	return nil
}

// consulSetAutopilot changes the settings whose flags are set, and keeps the other settings.
func consulSetAutopilot(args []string, std streams) error {
	set, c := clientFlags("operator autopilot set-config")
	var a consultypes.AutopilotConfig
	var changes []func()
	changeFlag(set, &changes, &a.CleanupDeadServers, parseSwitch, "cleanup-dead-servers", "`true|false`: remove a dead server when a new server replaces it")
	changeFlag(set, &changes, &a.LastContactThreshold, parsePeriod, "last-contact-threshold", "maximum `duration` without a heartbeat response before a server is considered unhealthy")
	changeFlag(set, &changes, &a.MaxTrailingLogs, parseCount, "max-trailing-logs", "maximum `number` of log entries by which a healthy server may trail the leader")
	changeFlag(set, &changes, &a.MinQuorum, parseCount, "min-quorum", "minimum `number` of voters to retain when removing dead servers")
	changeFlag(set, &changes, &a.ServerStabilizationTime, parsePeriod, "server-stabilization-time", "`duration` for which a new server must be healthy before it becomes a voter")
	const enterprise = "Consul Enterprise setting; it is stored but has no effect"
	text := func(s string) (string, error) { return s, nil }
	changeFlag(set, &changes, &a.RedundancyZoneTag, text, "redundancy-zone-tag", enterprise)
	changeFlag(set, &changes, &a.DisableUpgradeMigration, parseSwitch, "disable-upgrade-migration", enterprise)
	changeFlag(set, &changes, &a.UpgradeVersionTag, text, "upgrade-version-tag", enterprise)
	if err := parse(set, args, std, "operator autopilot set-config [flags]", 0, 0); err != nil {
		return err
	}
	c.Stale = false // the update must start from the current configuration
	if err := c.getJSON(autopilotPath+"configuration", &a); err != nil {
		return fmt.Errorf("failed to query the Autopilot configuration: %w", err)
	}
	for _, change := range changes {
		change()
	}
	answer, err := c.call(http.MethodPut, autopilotPath+"configuration", url.Values{"cas": {strconv.FormatUint(a.ModifyIndex, 10)}}, a)
	if err != nil {
		return fmt.Errorf("failed to set the Autopilot configuration: %w", err)
	}
	if string(bytes.TrimSpace(answer)) != "true" {
		return cmdutil.WithHint(errors.New("another client changed the configuration concurrently"), "run the command again")
	}
	fmt.Fprintln(std.out, "Configuration updated!")
	return nil
}

// changeFlag defines a flag that, when set, appends a function to changes that assigns the flag's
// value to field. As in Consul, a boolean flag may omit its value.
func changeFlag[T any](set *flag.FlagSet, changes *[]func(), field *T, parse func(string) (T, error), name, usage string) {
	declare := set.Func
	if _, ok := any(field).(*bool); ok {
		declare = set.BoolFunc
	}
	declare(name, usage, func(text string) error {
		value, err := parse(text)
		*changes = append(*changes, func() { *field = value })
		return err
	})
}

func parseSwitch(text string) (bool, error) {
	on, err := strconv.ParseBool(text)
	if err != nil {
		return false, errors.New("expected true or false")
	}
	return on, nil
}

func parseCount(text string) (uint64, error) {
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, errors.New("expected a non-negative integer")
	}
	return n, nil
}

func parsePeriod(text string) (consultypes.Period, error) {
	d, err := userfile.ParseDuration(text)
	if err != nil || d < 0 {
		return 0, errors.New("expected a duration such as 200ms or 10s")
	}
	return consultypes.Period(d), nil
}

// queryAutopilot implements the common part of the state and health commands. The decoded response
// is stored in the into parameter. With -format=json, queryAutopilot also prints the response and
// returns false for pretty.
func queryAutopilot(name string, args []string, std streams, into any) (pretty bool, err error) {
	set, c := clientFlags("operator autopilot " + name)
	format := set.String("format", "pretty", "output format: pretty or json")
	if err := parse(set, args, std, "operator autopilot "+name+" [flags]", 0, 0); err != nil {
		return false, err
	}
	if *format != "pretty" && *format != "json" {
		return false, fmt.Errorf("-format %q: expected pretty or json", *format)
	}
	data, err := c.call(http.MethodGet, autopilotPath+name, nil, nil)
	if consulclient.StatusOf(err) == http.StatusTooManyRequests && json.Valid(data) {
		err = nil // status 429 means that a server is unhealthy
	}
	if err == nil {
		err = json.Unmarshal(data, into)
	}
	if err != nil {
		return false, fmt.Errorf("failed to query the Autopilot %s: %w", name, err)
	}
	if *format == "json" {
		return false, cmdutil.PrintJSON(std.out, json.RawMessage(data))
	}
	return true, nil
}

func consulAutopilotState(args []string, std streams) error {
	var state consultypes.AutopilotState
	if pretty, err := queryAutopilot("state", args, std, &state); !pretty {
		return err
	}
	fmt.Fprintf(std.out, "%-30s%t\n%-30s%d\n%-30s%d\n%-30s%s\nVoters:\n", "Healthy:", state.Healthy, "Failure Tolerance:", state.FailureTolerance,
		"Optimistic Failure Tolerance:", state.OptimisticFailureTolerance, "Leader:", cmdutil.Printable(state.Leader))
	for _, id := range state.Voters {
		fmt.Fprintf(std.out, "   %s\n", cmdutil.Printable(id))
	}
	fmt.Fprintln(std.out, "Servers:")
	for _, id := range slices.Sorted(maps.Keys(state.Servers)) {
		printAutopilotServer(std.out, state.Servers[id])
	}
	return nil
}

func printAutopilotServer(w io.Writer, s consultypes.ServerState) {
	fmt.Fprintf(w, "   %s\n", cmdutil.Printable(s.ID))
	for _, row := range [][2]any{
		{"Name:", s.Name}, {"Address:", s.Address}, {"Version:", s.Version}, {"Status:", s.Status}, {"Node Type:", s.NodeType}, {"Node Status:", s.NodeStatus},
		{"Healthy:", s.Healthy}, {"Last Contact:", s.LastContact}, {"Last Term:", s.LastTerm}, {"Last Index:", s.LastIndex},
	} {
		fmt.Fprintf(w, "      %-17s%s\n", row[0], cmdutil.Printable(fmt.Sprint(row[1])))
	}
	if len(s.Meta) > 0 {
		fmt.Fprintln(w, "      Meta")
	}
	for _, key := range slices.Sorted(maps.Keys(s.Meta)) {
		fmt.Fprintf(w, "         %q: %q\n", key, s.Meta[key])
	}
}

func consulAutopilotHealth(args []string, std streams) error {
	var health consultypes.AutopilotHealth
	pretty, err := queryAutopilot("health", args, std, &health)
	if pretty {
		fmt.Fprintf(std.out, "Healthy: %t\nFailureTolerance: %d\n\n", health.Healthy, health.FailureTolerance)
		w := cmdutil.NewTable(std.out)
		w.Printf("Name\tID\tAddress\tSerfStatus\tLeader\tVoter\tHealthy\tLastContact\tLastIndex\n")
		for _, s := range health.Servers {
			w.Printf("%s\t%s\t%s\t%s\t%t\t%t\t%t\t%s\t%d\n", s.Name, s.ID, s.Address, s.SerfStatus, s.Leader, s.Voter, s.Healthy, s.LastContact, s.LastIndex)
		}
		err = w.Flush()
	}
	if err == nil && !health.Healthy {
		return cmdutil.ExitCode(2)
	}
	return err
}
