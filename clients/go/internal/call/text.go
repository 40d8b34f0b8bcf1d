package call

import (
	"encoding/hex"
	"slices"
	"strings"
	"unicode/utf8"
)

// Limits of free texts, in bytes on the wire.
const (
	tagNameMax  = 32
	tagValueMax = 128
	ReasonMax   = 80
)

// Pair is a name with its value.
type Pair struct{ Name, Value string }

func sortPairs(pairs []Pair) {
	slices.SortFunc(pairs, func(a, b Pair) int { return strings.Compare(a.Name, b.Name) })
}

// WireTags returns the tags and the subject, escaped and in wire order.
func (r *Request) WireTags() []Pair {
	var tags []Pair
	for name, value := range r.Tags {
		tags = append(tags, Pair{Escape(name, tagNameMax), Escape(value, tagValueMax)})
	}
	if r.Subject != "" {
		tags = append(tags, Pair{"subject", Escape(r.Subject, tagValueMax)})
	}
	sortPairs(tags)
	return tags
}

// Escape returns a free text's plain form if that fits the limit, and otherwise its long form.
func Escape(text string, limit int) string {
	if plain := escape(text, true); len(plain) <= limit {
		return plain
	}
	return escape(text, false)
}

func escape(text string, plain bool) string {
	const digits = "0123456789ABCDEF"
	wire := make([]byte, 0, tagValueMax)
	for _, b := range []byte(text) {
		if b == '%' || b == '&' || b == '=' || plain && (b < ' ' || b > '~') {
			wire = append(wire, '%', digits[b>>4], digits[b&15])
		} else {
			wire = append(wire, b)
		}
	}
	return string(wire)
}

// Unescape returns the text that a wire form stands for.
func Unescape(wire string) string {
	text := make([]byte, 0, len(wire))
	for i := 0; i < len(wire); i++ {
		b := wire[i]
		if b == '%' && i+2 < len(wire) {
			if decoded, err := hex.DecodeString(wire[i+1 : i+3]); err == nil {
				b = decoded[0]
				i += 2
			}
		}
		text = append(text, b)
	}
	if !utf8.Valid(text) {
		return wire
	}
	return string(text)
}
