package dev.leasehold.internal;

/** Recognises the mocks and spies of an application's tests. */
public final class Mocks {
  private Mocks() {}

  /** {@return whether Mockito has made {@code object}} */
  public static boolean isMock(Object object) {
    try {
      ClassLoader loader = object.getClass().getClassLoader();
      Object details =
          Class.forName("org.mockito.Mockito", true, loader)
              .getMethod("mockingDetails", Object.class)
              .invoke(null, object);
      return (Boolean)
          Class.forName("org.mockito.MockingDetails", true, loader)
              .getMethod("isMock")
              .invoke(details);
    } catch (ReflectiveOperationException | LinkageError absent) {
      return false;
    }
  }
}
