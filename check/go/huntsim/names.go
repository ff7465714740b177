//go:build go1.25

package huntsim

// The usual names of the variables of Figure 2, and those that the student has given with --name.

import (
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// spellings has the usual names of each variable, in lower case and without underscores. The first
// pattern is the likeliest.
var spellings = map[string][]string{
	"currentTerm":   {`cur(r|rent)?term`, `(my)?term(id|num|number)?`, `(cur(r|rent)?)?(epoch|view)`},
	"votedFor":      {`voted?(for|to)(id)?`, `(my)?voted?`, `.*voted?for.*`},
	"role":          {`role|state|status`, `.*(role|state|status|identity|mode|phase).*`, `(is|am)leader|leading`, leaderID},
	"commitIndex":   {`commit(t?ed)?(index|idx|id)`, `.*commit.*`},
	"log":           {`logs?|(log)?entries`, `.*(log|entr).*`},
	"commands":      {`.*(command|cmd).*`},
	"matchIndex":    {`match(ed)?(log)?(index|idx|indexes|indices|indexs|id)?|ackedlength`, `.*match.*`},
	"nextIndex":     {`next(log)?(index|idx|indexes|indices|indexs|id)?`, `.*next.*`},
	"electionTimer": {`.*elect.*`, `timer|deadline|timeout`, `last.*`},
	"lock":          {`mu`, `.*`},

	"entryTerm":    {`terms?`, `.*term.*`, `epoch|view`},
	"entryCommand": {`command|cmd`},

	"term":              {`term`, `(cur(r|rent)?|leaders?|candidates?|followers?|reply|my)term`, `epoch|view`},
	"lastLogIndex":      {`.*last.*(index|idx)`},
	"lastLogTerm":       {`.*last.*(term|epoch)`},
	"prevLogIndex":      {`.*pre.*(index|idx)`},
	"prevLogTerm":       {`.*pre.*(term|epoch)`},
	"entries":           {`entries|logs?`, `.*(entr|log|terms).*`},
	"leaderCommit":      {`leadercommit.*`, `.*commit.*`},
	"lastIncludedIndex": {`lastincluded?(index|idx)`, `.*(last|snap|incl|base).*(index|idx)`, `index`},
	"lastIncludedTerm":  {`lastincluded?term`, `.*(last|snap|incl|base).*(term|epoch)`, `.*term`},
	"voteGranted":       {`.*grant.*`, `(is)?(vote|voted|ok|yes|agree|accept(ed)?|succe.*)`, statusCode},
	"success":           {`(is)?(succe.*|ok|accept(ed)?)`, statusCode},
	"preVote":           {`(is)?prevote`},

	"snapshotIndex": {`lastincluded?(index|idx)`, `.*(incl|snap|base|offset|first|start).*`},
	"snapshotTerm":  {`lastincluded?term`, `.*(term|epoch).*`},
}

const (
	// A lab without a field for its role may compare the leader's ID with its own.
	leaderID   = `(cur(r|rent)?)?leader(id|idx|index)?`
	statusCode = `.*(status|state|code|err|error|result|outcome)`
)

// These can be given with --name too, but stand for values and methods.
var (
	roleNames = []string{"follower", "candidate", "leader"}
	rpcKinds  = []string{"RequestVote", "AppendEntries", "InstallSnapshot"}
)

var patterns = map[string]*regexp.Regexp{}

func matches(spelling, name string) bool {
	if patterns[spelling] == nil {
		patterns[spelling] = regexp.MustCompile("^(" + spelling + ")$")
	}
	return patterns[spelling].MatchString(strings.ReplaceAll(strings.ToLower(name), "_", ""))
}

// nameOf returns the last name in a path that says something. That of "term.value" is "term".
func nameOf(path string) string {
	names := segments(path)
	for _, name := range slices.Backward(names) {
		if !matches(`\[0?\]|v|val|value|inner|n`, name) {
			return name
		}
	}
	return path
}

// listOf returns the list of a column's path.
func listOf(path string) string {
	list, _, _ := strings.Cut(path, "[]")
	return list
}

// leadsThrough reports whether a given name is the path, or a part of it.
func leadsThrough(path, given string) bool {
	given, _, _ = strings.Cut(given, ":")
	dotted := func(it string) string { return "." + strings.Join(segments(it), ".") + "." }
	return strings.Contains(dotted(path), dotted(given))
}

func isGiven(variable, path string) bool {
	return slices.ContainsFunc(world.settings.Names[variable], func(it string) bool { return leadsThrough(path, it) })
}

func isAnyGiven(path string) bool {
	for variable := range world.settings.Names {
		if isGiven(variable, path) {
			return true
		}
	}
	return false
}

func isDeclined(variable string) bool {
	return slices.Contains(world.settings.Names[variable], "none")
}

// givenKey returns the key of a role or a code that is given as a constant's name, or as itself.
// `held` has the keys that its field has held in the probe.
func givenKey(variable, text string, held []string) string {
	if constant, ok := world.constants[text]; ok {
		return key(reflect.ValueOf(constant))
	}
	// The probe does not see every value, and hardly any without a leader.
	isPossible := slices.Contains(held, text) || len(seen.reigns) == 0 || (isNumber(text) && all(held, isNumber))
	if !isPossible {
		known := slices.Concat(slices.Sorted(maps.Keys(world.constants)), held)
		refuse("'%s' is neither a constant of the lab nor a value that the field has held (%s); correct --name %s%s",
			text, strings.Join(held, ", "), variable, suggestion(text, known))
	}
	return text
}

func isNumber(text string) bool {
	_, err := strconv.Atoi(text)
	return err == nil
}

// keysAt returns the keys that a field has in any of the records.
func keysAt(path string, records []*record) (keys []string) {
	for _, r := range records {
		if it, ok := r.keys[path]; ok && !slices.Contains(keys, it) {
			keys = append(keys, it)
		}
	}
	return keys
}

// checkNames refuses an argument of --name that would have no effect.
func checkNames(paths []string) {
	variables := slices.Concat(slices.Sorted(maps.Keys(spellings)), roleNames, rpcKinds)
	for _, variable := range slices.Sorted(maps.Keys(world.settings.Names)) {
		if !slices.Contains(variables, variable) {
			refuse("expected one of these before `=` in --name, not '%s': %s%s", variable,
				strings.Join(variables, ", "), suggestion(variable, variables))
		}
		for _, name := range world.settings.Names[variable] {
			isKnown := slices.ContainsFunc(paths, func(path string) bool { return leadsThrough(path, name) })
			if !isKnown && name != "none" && !slices.Contains(roleNames, variable) {
				refuse("the lab has no field or handler '%s'; correct --name %s=%s%s", name, variable,
					forShell(name), suggestion(name, paths))
			}
		}
	}
}

// suggestion offers the first known name that differs from a wrong one only in its case, if any does.
func suggestion(wrong string, known []string) string {
	for _, name := range known {
		if leadsThrough(strings.ToLower(name), strings.ToLower(wrong)) {
			return ". Did you mean " + forShell(name) + "?"
		}
	}
	return ""
}

// forShell quotes a path that a shell would take for a pattern.
func forShell(path string) string {
	if strings.Contains(path, "[") {
		return "'" + path + "'"
	}
	return path
}
