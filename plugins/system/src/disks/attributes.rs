//! The SMART attributes of SATA disks whose meaning is known.
//!
//! Makers use the same number for different things, so an attribute counts only with its number and its exact name.
//! The names are those of smartmontools' `drivedb.h`.

/// The way in which an attribute tells of a disk's health.
#[derive(Clone, Copy)]
enum Meaning {
    /// Its normalised value counts the remaining life down from 100.
    Wear,
    /// Its raw value counts these faults.
    Faults(&'static str),
}

const REPLACED: Meaning = Meaning::Faults("blocks were replaced");
const UNCORRECTED: Meaning = Meaning::Faults("errors that could not be corrected");
const UNREADABLE: Meaning = Meaning::Faults("blocks can't be read");

const KNOWN: &[(u8, Meaning, &[&str])] = &[
    (5, REPLACED, &["Reallocated_Sector_Ct", "Reallocate_NAND_Blk_Cnt", "Reallocated_Block_Count"]),
    (5, REPLACED, &["Realloc_Flash_Blocks_Ct", "Retired_Block_Count", "Retried_Blk_Ct", "Runtime_Bad_Block"]),
    (5, REPLACED, &["Later_Bad_Block", "New_Bad_Blk_Count", "New_Bad_Block_Count"]),
    (187, UNCORRECTED, &["Reported_Uncorrect", "Reported_Uncorr_Errors", "Reported_UE_Counts", "Read_Fail_Count"]),
    (187, UNCORRECTED, &["Uncorrectable_Error_Cnt", "Uncorrectable_ECC_Ct", "Total_Unc_NAND_Reads"]),
    (197, UNREADABLE, &["Current_Pending_Sector", "Current_Pending_ECC_Cnt", "Pending_Sector_Count"]),
    (197, UNREADABLE, &["Total_Pending_Sectors", "Read_Failure_Blk_Ct", "Total_Unc_Read_Failures"]),
    (198, UNCORRECTED, &["Offline_Uncorrectable", "Offline_UErr_Media_Scan", "Total_Offl_Uncorrectabl"]),
    (198, UNCORRECTED, &["Uncor_Read_Error_Ct", "Uncorrectable_Sector_Ct"]),
    (173, Meaning::Wear, &["Wear_Leveling_Count", "Ave_Block-Erase_Count", "Avg_Block-Erase_Count"]),
    (177, Meaning::Wear, &["Wear_Leveling_Count", "DriveLife_Remaining%", "Lifetime_Remaining%"]),
    // The names with "Used" describe the raw value. The normalised one counts down like the others.
    (202, Meaning::Wear, &["Percent_Lifetime_Remain", "Percent_Lifetime_Used", "Perc_Rated_Life_Used"]),
    (231, Meaning::Wear, &["SSD_Life_Left", "SSD_Life_Left_Perc", "Lifetime_Left", "Life_Remaining_Percent"]),
    (231, Meaning::Wear, &["Percent_Lifetime_Remain", "Perc_Rated_Life_Remain"]),
    (233, Meaning::Wear, &["Media_Wearout_Indicator", "Percent_Lifetime_Remain", "Remaining_Lifetime_Perc"]),
];

/// Formats the attributes for `disk-wear.awk`, one on each line.
pub(super) fn table() -> String {
    let rows = KNOWN.iter().flat_map(|&(id, meaning, names)| {
        let words = match meaning {
            Meaning::Wear => "wear",
            Meaning::Faults(words) => words,
        };
        names.iter().map(move |name| format!("{id} {name} {words}"))
    });
    rows.collect::<Vec<_>>().join("\n")
}
