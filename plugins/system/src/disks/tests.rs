//! Runs the real program, with shell functions in place of smartctl and logger.

use std::process::Command;

use runbook_sdk::Exit;

use super::*;

/// Returns the verdict of `disk-health` on a host whose smartctl has this body.
fn with_smartctl(body: &str) -> Result<DiskHealth> {
    let script = format!("logger() {{ :; }}\nsmartctl() {{\n{body}\n}}\n{}", program());
    let ran = Command::new("sh").args(["-c", &script]).output().unwrap();
    judge(Output::new("disk-wear", Exit::Code(ran.status.code().unwrap()), ran.stdout, ran.stderr))
}

/// Returns the line about a disk of which smartctl prints these assignments.
fn verdict(facts: &[String]) -> String {
    let lines: Vec<String> = facts.iter().map(|fact| format!("json.{fact};")).collect();
    let scan = "[ $1 != --scan-open ] || { echo '/dev/sdz -d sat # /dev/sdz [SAT], ATA device'; return; }";
    let line = match with_smartctl(&format!("{scan}\necho '{}'; return 64", lines.join("\n"))) {
        Ok(health) => [health.fine, health.unknown].concat().join("\n"),
        Err(error) => error.message().to_owned(),
    };
    line.replace("/dev/sdz: ", "")
}

/// Judges a SATA disk that passes its own check. Each attribute has a number, a name, a value and a raw string.
fn sata(attributes: &[(u8, &str, u8, &str)]) -> String {
    let rows = attributes.iter().enumerate().flat_map(|(at, (id, name, value, raw))| {
        let fields = [
            format!("id = {id}"),
            format!("name = {name:?}"),
            format!("value = {value}"),
            format!("raw.string = {raw:?}"),
        ];
        fields.map(|field| format!("ata_smart_attributes.table[{at}].{field}"))
    });
    verdict(&rows.chain(["smart_status.passed = true".to_owned()]).collect::<Vec<_>>())
}

#[test]
fn attributes_with_another_meaning_raise_no_alarm() {
    for other in [
        (177, "Wear_Range_Delta", 0, "2"),
        (233, "Lifetime_Nand_Writes", 0, "5120"),
        (173, "Max_Erase_Count", 0, "7"),
        (230, "Media_Wearout_Indicator", 1, "0x011e0032011e"),
        (198, "Host_Reads_GiB", 100, "9120"),
        (197, "Not_In_Use", 100, "4"),
        (5, "Reallocated_Sector_Ct", 100, "0 (2000 0)"),
    ] {
        assert_eq!(sata(&[other, (231, "SSD_Life_Left", 99, "0")]), "fine, 1 % worn", "{other:?}");
    }
}

#[test]
fn worn_and_failing_sata_disks_are_named() {
    assert_eq!(sata(&[(177, "Wear_Leveling_Count", 21, "900")]), "fine, 79 % worn");
    assert_eq!(sata(&[(173, "Wear_Leveling_Count", 186, "9")]), "fine, 0 % worn");
    let worn = [(177, "Wear_Leveling_Count", 95, "9"), (202, "Percent_Lifetime_Used", 20, "80")];
    assert_eq!(sata(&worn), "REPLACE IT SOON: 80 % worn");
    let faults = [(5, "Reallocated_Sector_Ct", 99, "8 (0 2)"), (197, "Current_Pending_Sector", 100, "2")];
    assert_eq!(sata(&faults), "REPLACE IT SOON: 8 blocks were replaced, 2 blocks can't be read");
    let row = ["id = 1", "name = \"Any\"", "when_failed = \"now\""]
        .map(|field| format!("ata_smart_attributes.table[0].{field}"));
    assert_eq!(verdict(&row), "REPLACE IT SOON: Any is below its limit");
    assert_eq!(
        verdict(&["smart_status.passed = false".to_owned()]),
        "REPLACE IT SOON: it says itself that it is failing"
    );
}

#[test]
fn nvme_disks_are_judged_by_their_log() {
    for (fact, expected) in [
        ("available_spare = 100", "fine, 9 % worn"),
        ("available_spare = 9", "REPLACE IT SOON: only 9 % of its spare blocks are left"),
        ("percentage_used = 130", "REPLACE IT SOON: 130 % worn"),
        ("media_errors = 3", "REPLACE IT SOON: 3 errors when reading or writing"),
        ("critical_warning = 4", "REPLACE IT SOON: it warns of a failure"),
    ] {
        let facts = ["percentage_used = 9", "available_spare_threshold = 10", fact];
        assert_eq!(verdict(&facts.map(|fact| format!("nvme_smart_health_information_log.{fact}"))), expected);
    }
}

#[test]
fn sas_disks_are_judged_by_their_counters() {
    for (fact, expected) in [
        ("scsi_grown_defect_list = 0", "fine"),
        ("scsi_grown_defect_list = 12", "REPLACE IT SOON: 12 blocks were replaced"),
        ("scsi_percentage_used_endurance_indicator = 91", "REPLACE IT SOON: 91 % worn"),
        ("scsi_error_counter_log.read.total_errors_corrected = 7", "fine"),
        (
            "scsi_error_counter_log.write.total_uncorrected_errors = 2",
            "REPLACE IT SOON: 2 errors that could not be corrected",
        ),
    ] {
        assert_eq!(verdict(&["smart_status.passed = true", fact].map(str::to_owned)), expected);
    }
}

#[test]
fn a_check_that_was_not_made_is_never_fine() {
    assert_eq!(verdict(&[]), "unknown, it reports no health");
    assert!(with_smartctl("return 127").unwrap_err().message().contains("the disks can't be checked"));
    assert!(with_smartctl(":").unwrap().unknown[0].starts_with("no disk reports its health"));
    let closed = with_smartctl("echo '# /dev/sdy -d sat # /dev/sdy, ATA device open failed: Busy'").unwrap();
    assert!(closed.fine.is_empty() && closed.unknown[0].starts_with("/dev/sdy: unknown"), "{closed:?}");
    assert!(judge(Output::new("disk-wear", Exit::Code(0), "", "")).is_err());
}
