package orlop

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

const digits = "0123456789."

var (
	decimalSuffixes = map[string]string{
		"n": "e-9", "u": "e-6", "m": "e-3", "k": "e3", "M": "e6", "G": "e9", "T": "e12", "P": "e15", "E": "e18",
	}
	binarySuffixes = map[string]int{"Ki": 10, "Mi": 20, "Gi": 30, "Ti": 40, "Pi": 50, "Ei": 60}
	durationUnits  = map[string]time.Duration{
		"ms": time.Millisecond, "s": time.Second, "m": time.Minute,
		"h": time.Hour, "d": 24 * time.Hour, "w": 7 * 24 * time.Hour,
	}
)

// ParseQuantity converts a quantity such as 500m or 2Gi to base units: cores or bytes.
func ParseQuantity(text string) (float64, error) {
	suffix := strings.TrimLeft(text, "+-"+digits)
	number := text
	if decimalSuffixes[suffix] != "" || binarySuffixes[suffix] != 0 {
		number = strings.TrimSuffix(text, suffix) + decimalSuffixes[suffix]
	}

	// ParseFloat also accepts NaN and hexadecimal numbers.
	value, err := strconv.ParseFloat(number, 64)
	if err != nil || strings.Trim(number, "+-eE"+digits) != "" {
		return 0, fmt.Errorf("invalid quantity %.64q", text)
	}
	return math.Ldexp(value, binarySuffixes[suffix]), nil
}

// ParseDuration parses a duration such as 1h30m. The units are ms, s, m, h, d and w.
func ParseDuration(text string) (time.Duration, error) {
	var total float64
	for rest := text; ; {
		afterNumber := strings.TrimLeft(rest, digits)
		number, err := strconv.ParseFloat(strings.TrimSuffix(rest, afterNumber), 64)
		rest = strings.TrimLeft(afterNumber, "smhdw")
		unit := durationUnits[strings.TrimSuffix(afterNumber, rest)]

		total += number * float64(unit)
		if err != nil || unit == 0 || total >= math.MaxInt64 {
			return 0, fmt.Errorf("invalid duration %.64q", text)
		}
		if rest == "" {
			return time.Duration(math.Round(total)), nil
		}
	}
}

// Duration is a field of a configuration or an object in the format of [ParseDuration].
type Duration struct{ time.Duration }

// UnmarshalText implements [encoding.TextUnmarshaler].
func (d *Duration) UnmarshalText(text []byte) (err error) {
	d.Duration, err = ParseDuration(string(text))
	return err
}

// MarshalText implements [encoding.TextMarshaler].
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// FormatTime formats a time as the API does: 2026-01-01T00:00:00Z.
func FormatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
