package backuptypes

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/security/certs"
)

// S3Summary describes Settings without revealing secrets. A field is empty if the setting is not
// stored.
type S3Summary struct {
	Key      string `json:"key,omitempty"` // last characters of the access key ID
	Endpoint string `json:"endpoint,omitempty"`
	Region   string `json:"region,omitempty"`
	CA       string `json:"ca,omitempty"`
}

// Outcome is the result of one operation attempted by Probe.
type Outcome string

// Values of Outcome.
const (
	Allowed Outcome = "allowed"
	Refused Outcome = "refused"
	Unknown Outcome = "unknown" // the attempt took too long, or failed for another reason
)

// DestinationReport describes the capabilities that Probe detected in addition to writing, reading and
// listing.
type DestinationReport struct {
	Delete Outcome `json:"delete"`
	// Unchecked names the voters that could not confirm that they share a directory, because they are
	// stopped or run an earlier release.
	Unchecked []string `json:"unchecked,omitempty"`
	// S3 is nil for a directory.
	S3 *BucketReport `json:"s3,omitempty"`
}

// BucketReport is the part of a Report that only applies to S3.
type BucketReport struct {
	// ConditionalWrites is true if the store refused to replace a file when If-None-Match was set.
	ConditionalWrites bool `json:"conditionalWrites"`
	// Overwrite is the outcome of replacing a file without If-None-Match, as an attacker would.
	Overwrite Outcome `json:"overwrite"`
	// Versioning is true if the store assigned a version ID to the file.
	Versioning bool `json:"versioning"`
	// ObjectLock is the retention mode of the file, or the bucket's default mode if the file has no
	// mode. ObjectLock is empty if no mode is set or the credentials lack permission to read the
	// mode.
	ObjectLock  string    `json:"objectLock,omitempty"`
	LockedUntil time.Time `json:"lockedUntil,omitzero"`
	// AbortUploads is the outcome of listing multipart uploads and aborting one.
	AbortUploads Outcome `json:"abortUploads"`
}

// Additions records who chose the destination and each recipient of a schedule. Schedule.By is only
// the author of the latest change. An earlier release drops the record when it changes the schedule.
type Additions struct {
	Destination pkitypes.Addition            `json:"destination,omitzero"`
	Recipients  map[string]pkitypes.Addition `json:"recipients,omitempty"`
}

// ScheduleRequest replaces the whole schedule. It is sent by the CLI of older releases. Durations
// are in seconds. An empty To removes the schedule.
type ScheduleRequest struct {
	To         string   `json:"to"`
	Every      int64    `json:"every,omitempty"`
	Log        int64    `json:"log,omitempty"`
	Keep       int64    `json:"keep,omitempty"`
	Recipients []string `json:"recipients,omitempty"`
	// Credentials holds environment variables. The variables are stored with the schedule if the
	// cluster can store secrets. Otherwise, the variables must be set in the environment of each
	// member. A temporary key is rejected.
	Credentials map[string]string `json:"credentials,omitempty"`
	// OverSocket is true if the request arrived over a Unix socket, where file permissions control
	// access.
	OverSocket bool `json:"-"`
}

// ScheduleChange creates a schedule or updates the specified settings of the existing schedule.
// Durations are in seconds.
type ScheduleChange struct {
	To    string `json:"to,omitempty"`
	Every *int64 `json:"every,omitempty"`
	Log   *int64 `json:"log,omitempty"`
	Keep  *int64 `json:"keep,omitempty"`
	// Recipients replaces the stored list unless it is nil.
	Recipients []string `json:"recipients,omitzero"`
	// Credentials are the S3 settings in the caller's environment.
	Credentials map[string]string `json:"credentials,omitempty"`
	// MemberCredentials deletes the stored access key, so that each member uses its own.
	MemberCredentials bool `json:"memberCredentials,omitempty"`
	// KeepExisting refuses a retention period that would delete the backups of an earlier schedule at
	// a new destination, even if Keep is set. It also refuses to shorten the current period.
	KeepExisting bool `json:"keepExisting,omitempty"`
	// ShortenFrom is the retention period that may be shortened despite KeepExisting.
	ShortenFrom int64 `json:"shortenFrom,omitempty"`
	// Supersede starts a new history that ends the competition with all current rivals, and accepts Status.Lost.
	Supersede bool `json:"supersede,omitempty"`
	// DryRun tests the schedule and its destination, and stores nothing.
	DryRun bool `json:"dryRun,omitempty"`
	// OverSocket has the same meaning as in ScheduleRequest.
	OverSocket bool `json:"-"`
}

// ScheduleResult holds the status after a ScheduleChange, and the previous settings.
type ScheduleResult struct {
	Status
	Previous    *ScheduleView `json:"previous,omitempty"`
	PreviousS3  S3Summary     `json:"previousS3,omitzero"`
	S3          S3Summary     `json:"s3,omitzero"`
	Superseding bool          `json:"superseding,omitempty"` // see ScheduleChange.Supersede; false if nothing competes
	NewKeys     bool          `json:"newKeys,omitempty"`     // the access key, its secret or its token changed
	// Accepted lists the histories whose loss the change has accepted.
	Accepted []HistorySummary `json:"accepted,omitempty"`
	// Destination is nil if the change specified neither a destination nor credentials.
	Destination *DestinationReport `json:"destination,omitempty"`
}

// Command returns the command that sets this schedule, with every setting except the credentials.
func (v *ScheduleView) Command() string {
	var b strings.Builder
	fmt.Fprintf(&b, "holdfast backup schedule %s --every %s --log-every %s --keep %s",
		shell.Quote(cmp.Or(v.Resolved, v.To)), DurationText(v.Every), DurationText(v.Log), DurationText(v.Keep))
	for _, r := range v.Recipients {
		b.WriteString(" --recipient " + shell.Quote(r))
	}
	return b.String()
}

// DurationText formats a duration of a schedule as its flags accept it.
func DurationText(seconds int64) string {
	return certs.Duration(time.Duration(seconds) * time.Second).String()
}

// ScheduleView is the API representation of a Schedule. Durations are in seconds.
type ScheduleView struct {
	To         string    `json:"to"`
	Every      int64     `json:"every"`
	Log        int64     `json:"log"`
	Keep       int64     `json:"keep"`
	Recipients []string  `json:"recipients,omitempty"`
	By         string    `json:"by"`
	Created    time.Time `json:"created"`
	Resolved   string    `json:"resolved,omitempty"` // see Schedule
	Added      Additions `json:"added,omitzero"`
}
