package backupplan

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

var errPointInTime = errors.New(`expected a revision, or a time such as "5m ago", "14:30", "yesterday 14:30", "2026-12-22 14:30" or 2026-12-22T14:30:00Z`)

// ParsePointInTime parses a revision, or a time in one of several common formats. A time without a
// zone is interpreted in the location of now. Ambiguous times are rejected.
func ParsePointInTime(text string, now time.Time) (Target, error) {
	if len(text) > 100 {
		return Target{}, errPointInTime
	}
	if t, err := time.Parse(time.RFC3339, text); err == nil && !t.IsZero() {
		return Target{Time: t}, nil
	}
	text = strings.Join(strings.Fields(strings.ToUpper(strings.ReplaceAll(text, ", ", " "))), " ")
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && n > 0 {
		return Target{Revision: n}, nil
	}
	if seconds, err := strconv.ParseUint(strings.TrimPrefix(text, "@"), 10, 36); err == nil && text[0] == '@' {
		return Target{Time: time.Unix(int64(seconds), 0)}, nil
	}
	if text == "NOW" {
		return Target{Time: now}, nil
	}
	if d, ok := parseAge(text); ok {
		return Target{Time: now.Add(-d)}, nil
	}
	t, err := parseDateTime(text, now)
	if err == nil && t.Year() < 1970 {
		err = errPointInTime
	}
	return Target{Time: t}, err
}

var agePart = regexp.MustCompile(`^([0-9]{1,5}(?:\.[0-9]{1,3})?|AN? ) ?([A-Z]+) ?`)

// parseAge parses a relative time such as "5m ago", "1 hour 30 minutes ago", "-5m" or "5m".
func parseAge(text string) (age time.Duration, ok bool) {
	const day = 24 * time.Hour
	text = strings.TrimPrefix(strings.TrimSuffix(text, " AGO"), "-")
	for text != "" {
		m := agePart.FindStringSubmatch(text)
		if m == nil {
			return 0, false
		}
		var unit time.Duration
		switch m[2] {
		case "S", "SEC", "SECS", "SECOND", "SECONDS":
			unit = time.Second
		case "M", "MIN", "MINS", "MINUTE", "MINUTES":
			unit = time.Minute
		case "H", "HR", "HRS", "HOUR", "HOURS":
			unit = time.Hour
		case "D", "DAY", "DAYS":
			unit = day
		case "W", "WEEK", "WEEKS":
			unit = 7 * day
		default:
			return 0, false
		}
		n, err := strconv.ParseFloat(m[1], 64)
		if err != nil {
			n = 1 // "an hour"
		}
		if n*float64(unit)+float64(age) > float64(20_000*day) {
			return 0, false
		}
		age, text, ok = age+time.Duration(n*float64(unit)), text[len(m[0]):], true
	}
	return age, ok
}

var (
	// clockPart matches a time of day and an optional time zone anywhere in a string.
	clockPart = regexp.MustCompile(`(?:^| AT | |T)([0-9]{1,2}(?::[0-9]{2}(?::[0-9]{2}(?:[.,][0-9]{1,9})?)?(?: ?[AP]M)?| ?[AP]M))` +
		`(?: ?((?:UTC|GMT)?[+-][0-9]{2}(?::?[0-9]{2})?(?: [A-Z]{3,5})?|[A-Z]{1,5}))?(?: |$)`)
	weekday     = regexp.MustCompile(`^(MON|TUE|WED|THU|FRI|SAT|SUN)[A-Z]* `)
	slashedDate = regexp.MustCompile(`^([0-9]{1,2})/([0-9]{1,2})/([0-9]{4})$`)
	zoneOffset  = regexp.MustCompile(`^(?:UTC|GMT)?([+-][0-9]{2}):?([0-9]{2})?`)
)

// parseDateTime parses a date, a time of day, or both. text must be in upper case.
func parseDateTime(text string, now time.Time) (time.Time, error) {
	for _, layout := range []string{"20060102T150405Z", "20060102T1504Z"} { // the formats used in file names
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	var clock time.Time
	var zone string
	if m := clockPart.FindStringSubmatchIndex(text); m != nil {
		var ok bool
		if clock, ok = parseAny(strings.ReplaceAll(text[m[2]:m[3]], " ", ""), "15:04:05", "15:04", "3:04:05PM", "3:04PM", "3PM"); !ok {
			return clock, errPointInTime
		}
		if m[4] >= 0 {
			zone = text[m[4]:m[5]]
		}
		end := m[1]
		if zone == "TODAY" { // short enough to match as a time zone
			zone, end = "", m[4]
		}
		text = strings.TrimSpace(text[:m[0]] + " " + text[end:])
	} else if text == "" {
		return clock, errPointInTime
	}
	location := now.Location()
	if m := zoneOffset.FindStringSubmatch(zone); m != nil {
		offset, err := time.Parse("-0700", (m[1] + m[2] + "00")[:5])
		if err != nil {
			return clock, errPointInTime
		}
		_, seconds := offset.Zone()
		location, zone = time.FixedZone("", seconds), ""
	} else if zone == "Z" || zone == "UTC" || zone == "GMT" {
		location, zone = time.UTC, ""
	}
	date, err := parseDate(weekday.ReplaceAllString(text, ""), now.In(location))
	if err != nil {
		return date, err
	}
	wall := time.Date(date.Year(), date.Month(), date.Day(), clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), time.UTC)
	return inLocation(wall, location, zone)
}

// parseDate parses a date. Only the year, month and day of the result are meaningful.
func parseDate(text string, now time.Time) (time.Time, error) {
	switch text {
	case "", "TODAY":
		return now, nil
	case "YESTERDAY":
		return time.Date(now.Year(), now.Month(), now.Day()-1, 0, 0, 0, 0, time.UTC), nil
	}
	if slashedDate.MatchString(text) {
		us, usOK := parseAny(text, "1/2/2006")
		other, otherOK := parseAny(text, "2/1/2006")
		if usOK && otherOK && !us.Equal(other) {
			return us, fmt.Errorf("the date is ambiguous: write %s or %s", us.Format(time.DateOnly), other.Format(time.DateOnly))
		}
	}
	if t, ok := parseAny(text, "2006-1-2", "2006/1/2", "2.1.2006", "1/2/2006", "2/1/2006", "Jan 2 2006", "January 2 2006", "2 Jan 2006", "2 January 2006"); ok {
		return t, nil
	}
	// Log timestamps often omit the year, so use the most recent occurrence of the date.
	for year := now.Year(); year >= now.Year()-1; year-- {
		t, ok := parseAny(fmt.Sprint(text, " ", year), "Jan 2 2006", "January 2 2006", "2 Jan 2006", "2 January 2006")
		if ok && (year < now.Year() || t.YearDay() <= now.YearDay()) {
			return t, nil
		}
	}
	return now, errPointInTime
}

func parseAny(text string, layouts ...string) (time.Time, bool) {
	for _, layout := range layouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// inLocation returns the instant at which clocks in location showed the wall-clock time wall, which
// is passed as a UTC value. A non-empty abbreviation selects the matching time zone of location.
func inLocation(wall time.Time, location *time.Location, abbreviation string) (time.Time, error) {
	var found []time.Time
	for _, near := range []time.Time{wall.AddDate(0, 0, -1), wall.AddDate(0, 0, 1)} { // covers both sides of an offset change
		_, offset := near.In(location).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(location)
		name, actual := t.Zone()
		if actual == offset && (abbreviation == "" || strings.EqualFold(abbreviation, name)) && (found == nil || !found[0].Equal(t)) {
			found = append(found, t)
		}
	}
	switch {
	case len(found) == 2:
		return wall, fmt.Errorf("the local time occurred twice and is ambiguous: write %s or %s", found[0].Format(time.RFC3339), found[1].Format(time.RFC3339))
	case len(found) == 1:
		return found[0], nil
	case abbreviation != "":
		return wall, fmt.Errorf("%s is not this host's time zone on that date: write the offset instead, such as +01:00", abbreviation)
	}
	return wall, errors.New("the local time was skipped by a daylight saving time transition: add an offset, such as +01:00")
}
