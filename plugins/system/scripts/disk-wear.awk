# Reads `smartctl --json=g --all` of one disk, and prints one line about it.
# Each line of ATTRIBUTES is "ID NAME wear", or "ID NAME" and the words for a count that should be zero.
function fault(text) { faults = faults ", " text }
function wear(percent) { if (worn == "" || percent > worn) worn = percent }

BEGIN {
  count = split(ENVIRON["ATTRIBUTES"], rows, "\n")
  for (i = 1; i <= count; i++) {
    split(rows[i], word, " ")
    meaning[word[1], word[2]] = substr(rows[i], length(word[1] word[2]) + 3)
  }
}

/^json\..* = / {
  value = substr($0, length($1) + 4)
  gsub(/^"|"?;$/, "", value)
  fact[substr($1, 6)] = value
}

END {
  passed = fact["smart_status.passed"]
  if (passed == "false") fault("it says itself that it is failing")

  nvme = "nvme_smart_health_information_log."
  if (fact[nvme "percentage_used"] != "") wear(fact[nvme "percentage_used"] + 0)
  if (fact[nvme "critical_warning"] + 0) fault("it warns of a failure")
  if (fact[nvme "media_errors"] + 0) fault(fact[nvme "media_errors"] " errors when reading or writing")
  spare = fact[nvme "available_spare"]
  if (spare != "" && spare + 0 < fact[nvme "available_spare_threshold"] + 0)
    fault("only " spare " % of its spare blocks are left")

  if (fact["scsi_percentage_used_endurance_indicator"] != "") wear(fact["scsi_percentage_used_endurance_indicator"] + 0)
  if (fact["scsi_grown_defect_list"] + 0) fault(fact["scsi_grown_defect_list"] " blocks were replaced")
  pages = split("read write verify", page, " ")
  for (i = 1; i <= pages; i++) uncorrected += fact["scsi_error_counter_log." page[i] ".total_uncorrected_errors"]
  if (uncorrected) fault(uncorrected " errors that could not be corrected")

  for (i = 0; fact[(row = "ata_smart_attributes.table[" i "].") "id"] != ""; i++) {
    means = meaning[fact[row "id"], fact[row "name"]]
    left = fact[row "value"]
    # Some disks pack other numbers into the raw value. The string begins with the count.
    raw = fact[row "raw.string"] != "" ? fact[row "raw.string"] : fact[row "raw.value"]
    sub(/[^0-9].*/, "", raw)
    if (means == "wear" && left != "") wear(left + 0 < 100 ? 100 - left : 0)
    if (means != "wear" && means != "" && raw + 0) fault(raw " " means)
    if (fact[row "when_failed"] == "now") fault(fact[row "name"] " is below its limit")
  }

  if (worn + 0 >= 80) faults = ", " worn " % worn" faults
  name = ENVIRON["DISK"] (fact["model_name"] == "" ? "" : " " fact["model_name"])
  reason = fact["smartctl.messages[0].string"]
  if (faults != "") print name ": REPLACE IT SOON: " substr(faults, 3)
  else if (passed == "" && worn == "") print name ": unknown, " (reason == "" ? "it reports no health" : reason)
  else print name ": fine" (worn == "" ? "" : ", " worn " % worn")
}
