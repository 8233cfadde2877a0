"""The terms of GS1's Core Business Vocabulary (CBV) 2.0. Each has four spellings:

    shipping    cbv:BizStep-shipping    https://ref.gs1.org/cbv/BizStep-shipping    urn:epcglobal:cbv:bizstep:shipping

Our events use the first, the short form. The last is the spelling of EPCIS 1.2.
"""

from dataclasses import dataclass

CBV = "https://ref.gs1.org/cbv/"
GS1 = "https://gs1.org/voc/"


def _words(text: str) -> frozenset[str]:
    return frozenset(text.split())


@dataclass(frozen=True, slots=True)
class Vocabulary:
    """The standard's terms for one kind of value, such as business steps."""

    code: str
    """The vocabulary's name in web URIs."""
    urn: str
    """The vocabulary's name in the URNs of EPCIS 1.2."""
    all: frozenset[str]

    def bare(self, text: str) -> str:
        """Return the short form of a term in any spelling, and any other text unchanged."""
        for start in (f"cbv:{self.code}-", f"{CBV}{self.code}-", f"urn:epcglobal:cbv:{self.urn}:"):
            if text.startswith(start) and text[len(start) :] in self.all:
                return text[len(start) :]
        return text

    def web_uri(self, text: str) -> str:
        """Return the web URI of a term, and any other text unchanged."""
        return f"{CBV}{self.code}-{text}" if text in self.all else text

    def old_uri(self, text: str) -> str:
        """Return the EPCIS 1.2 URN of a term, and any other text unchanged."""
        return f"urn:epcglobal:cbv:{self.urn}:{text}" if text in self.all else text


STEPS = Vocabulary(
    "BizStep",
    "bizstep",
    _words(
        "accepting arriving assembling collecting commissioning consigning creating_class_instance cycle_counting "
        "decommissioning departing destroying disassembling dispensing encoding entering_exiting holding inspecting "
        "installing killing loading other packing picking receiving removing repackaging repairing replacing reserving "
        "retail_selling sampling sensor_reporting shipping staging_outbound stock_taking stocking storing transporting "
        "unloading unpacking void_shipping"
    ),
)
DISPOSITIONS = Vocabulary(
    "Disp",
    "disp",
    _words(
        "active available completeness_inferred completeness_verified conformant container_closed container_open "
        "damaged destroyed dispensed disposed encoded expired in_progress in_transit inactive mismatch_class "
        "mismatch_instance mismatch_quantity needs_replacement no_pedigree_match non_conformant non_sellable_other "
        "partially_dispensed recalled reserved retail_sold returned sellable_accessible sellable_not_accessible stolen "
        "unavailable unknown"
    ),
)
TRANSACTIONS = Vocabulary(
    "BTT",
    "btt",
    _words("bol cert desadv inv pedigree po poc prodorder recadv rma testprd testres upevt"),
)
PARTIES = Vocabulary("SDT", "sdt", frozenset({"owning_party", "possessing_party", "location"}))
ERRORS = Vocabulary("ER", "er", frozenset({"did_not_occur", "incorrect_data"}))
COMPONENTS = Vocabulary(
    "Comp",
    "comp",
    _words(
        "x y z axial_distance azimuth height spherical_radius polar_angle elevation_angle easting northing latitude "
        "longitude altitude"
    ),
)

MEASURED = _words(
    "AbsoluteHumidity AbsorbedDose AbsorbedDoseRate Acceleration Altitude AmountOfSubstance "
    "AmountOfSubstancePerUnitVolume Angle AngularAcceleration AngularMomentum AngularVelocity Area Capacitance "
    "Conductance Conductivity Count Density Dimensionless DoseEquivalent DoseEquivalentRate DynamicViscosity "
    "ElectricCharge ElectricCurrent ElectricCurrentDensity ElectricFieldStrength Energy Exposure Force Frequency "
    "Illuminance Inductance Irradiance KinematicViscosity Length LinearMomentum Luminance LuminousFlux "
    "LuminousIntensity MagneticFlux MagneticFluxDensity MagneticVectorPotential Mass MassConcentration MassFlowRate "
    "MassPerAreaTime MemoryCapacity MolalityOfSolute MolarEnergy MolarMass MolarVolume Power Pressure RadiantFlux "
    "RadiantIntensity Radioactivity RelativeHumidity Resistance Resistivity SolidAngle SpecificVolume Speed "
    "SurfaceDensity SurfaceTension Temperature Time Torque Voltage Volume VolumeFlowRate VolumeFraction VolumetricFlux "
    "Wavenumber"
)
"""The measurement types of sensor reports, from GS1's Web Vocabulary."""
ALARMS = frozenset({"ALARM_CONDITION", "ERROR_CONDITION"})
